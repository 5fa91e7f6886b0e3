package loggers

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

type kafkaLogger struct {
	batching
	Brokers []struct {
		address
		Login *kafkaLogin `json:"sasl_config"`
	}
	BrokerList map[string]int `json:"broker_list"`
	Topic      string         `json:"kafka_topic"`
	Key        string
	Acks       int `json:"required_acks"`
	Timeout    float64
	Format     string `json:"meta_format"`
	TLS        *struct {
		Verify bool
		CA     string
	}

	names *names.Resolver
	// The client is made for the first batch: it has goroutines.
	once   sync.Once
	client *kgo.Client
	err    error
	// producing has a unit for each message in the client.
	producing *semaphore.Weighted
	// connectErr is the outcome of the last attempt to connect and log in.
	connectErr atomic.Pointer[error]
}

type kafkaLogin struct{ Mechanism, User, Password string }

func (l *kafkaLogin) mechanism() sasl.Mechanism {
	switch l.Mechanism {
	case "SCRAM-SHA-256":
		return scram.Auth{User: l.User, Pass: l.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: l.User, Pass: l.Password}.AsSha512Mechanism()
	}
	return plain.Auth{User: l.User, Pass: l.Password}.AsMechanism()
}

func (c *kafkaLogger) open(in surroundings) store {
	c.names, c.producing = in.names, semaphore.NewWeighted(kafkaMessages)
	s := store{close: c.close, timeout: duration(c.Timeout, time.Second), senders: parallelBatches, batchBytes: batchBytes}
	s.hosts, s.place = c.seeds(), fmt.Sprint(c.Topic, " ", c.Format, " ", c.Size == 1)
	seed := cmp.Or(s.hosts...)
	s.send = func(ctx context.Context, batch []entry) error {
		err := c.send(ctx, batch)
		in.report(seed, err)
		return err
	}
	if c.Format == "origin" {
		s.text = func(v *view, _ formats) []byte {
			if c.Size == 1 {
				return []byte(v.original())
			}
			return encode(v.original())
		}
	}
	return s
}

const (
	// kafkaDialTimeout is the default of the client's own dialer.
	kafkaDialTimeout = 10 * time.Second
	// kafkaMessages bounds the messages in the client, including those whose senders have timed out.
	kafkaMessages = 4 * parallelBatches
)

func (c *kafkaLogger) options() []kgo.Opt {
	acks := kgo.LeaderAck()
	if c.Acks < 0 {
		acks = kgo.AllISRAcks()
	}
	timeout := max(duration(c.Timeout, time.Second), time.Second)
	options := []kgo.Opt{
		kgo.ClientID("muster"), kgo.AllowAutoTopicCreation(), kgo.RequiredAcks(acks), kgo.DisableClientMetrics(),
		// The queue batches and retries. An idempotent producer could not give a message up.
		kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0),
		kgo.ProduceRequestTimeout(timeout), kgo.RecordDeliveryTimeout(timeout), kgo.MetadataMinAge(time.Second),
		kgo.ProducerBatchMaxBytes(16 << 20), // the broker's limit counts
		// As in APISIX. Azure Event Hubs rejects the client's default, snappy.
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.SeedBrokers(c.seeds()...), kgo.WithHooks(c),
	}
	for _, b := range c.Brokers {
		if b.Login != nil {
			options = append(options, kgo.SASL(b.Login.mechanism()))
			break
		}
	}
	var secure *tls.Config
	if c.TLS != nil {
		secure = outbound.Trust(*c.TLS).Config()
	}
	return append(options, kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, kafkaDialTimeout)
		defer cancel()
		return ttlguard.Dial(ctx, c.names, network, address, outbound.ForMember(secure, address, c.seeds()))
	}))
}

func (c *kafkaLogger) seeds() (seeds []string) {
	for _, b := range c.Brokers {
		seeds = append(seeds, b.hostPort())
	}
	for host, port := range c.BrokerList {
		seeds = append(seeds, address{host, port}.hostPort())
	}
	slices.Sort(seeds)
	return seeds
}

// OnBrokerConnect implements kgo.HookBrokerConnect. The client retries connections until a message
// times out, and that error lacks the cause.
func (c *kafkaLogger) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	c.connectErr.Store(&err)
}

// send writes a batch as one message, as APISIX does.
func (c *kafkaLogger) send(ctx context.Context, batch []entry) error {
	c.once.Do(func() { c.client, c.err = kgo.NewClient(c.options()...) })
	if c.err != nil {
		return c.err
	}
	value := c.array(batch)
	err := c.produce(ctx, value, 1)
	if blamesContent(err) {
		// The client joins the messages that wait for a partition, and the broker limits and refuses them together.
		err = c.produce(ctx, value, kafkaMessages)
	}
	switch cause := c.connectErr.Load(); {
	case err == nil:
	case blamesContent(err):
		return &partial{error: err, refused: len(batch), divisible: true}
	case errors.Is(err, kerr.InvalidTopicException), errors.Is(err, kerr.InvalidTimestamp):
		return &partial{error: err, refused: len(batch)}
	case errors.Is(err, kerr.UnknownTopicID): // the topic was made anew, and the client would keep its old id
		c.client.PurgeTopicsFromProducing(c.Topic)
	case cause != nil && *cause != nil && !errors.Is(err, *cause):
		return fmt.Errorf("%w; last connection: %w", err, *cause)
	}
	return err
}

// produce sends a message, which holds units of producing until the client is done with it. With all units it is sent alone.
func (c *kafkaLogger) produce(ctx context.Context, value []byte, units int64) error {
	if err := c.producing.Acquire(ctx, units); err != nil {
		return err
	}
	message := &kgo.Record{Topic: c.Topic, Value: value}
	if c.Key != "" {
		message.Key = []byte(c.Key)
	}
	// ProduceSync would wait beyond ctx for a broker that hangs.
	done := make(chan error, 1)
	c.client.Produce(ctx, message, func(_ *kgo.Record, err error) {
		c.producing.Release(units)
		done <- err
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// blamesContent reports whether a broker has refused messages for their size or content.
func blamesContent(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, kerr.InvalidRecord)
}

func (c *kafkaLogger) close() {
	if c.client != nil {
		c.client.Close()
	}
}
