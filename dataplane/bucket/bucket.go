package bucket

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/names"
)

// DefaultEndpoint is the default of Config.Endpoint.
const DefaultEndpoint = "https://s3.amazonaws.com"

// Config configures a Bucket. Name and credentials are required.
type Config struct {
	Name string
	// Prefix is a path before the names of all objects.
	Prefix string
	// Endpoint is a URL without a path. Default: DefaultEndpoint.
	Endpoint string
	// Region of the bucket. Default: ask the endpoint.
	Region string
	// AccessKeyID, SecretAccessKey and, if temporary, SessionToken are the credentials, unless
	// CredentialsFile names a file in AWS's shared format. The file is read again every minute.
	AccessKeyID, SecretAccessKey, SessionToken string
	CredentialsFile                            string
	// Profile is the section of CredentialsFile. Default: "default".
	Profile string
	// RootCAs verify the endpoint's certificate. Default: the system's.
	RootCAs *x509.CertPool
	// Insecure allows an http endpoint, on loopback only.
	Insecure bool
	// Retries is the number of attempts after temporary errors. Default: 3.
	Retries int
}

// Parse parses `s3://BUCKET/PREFIX`.
func Parse(text string) (name, prefix string, err error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil {
		return "", "", fmt.Errorf("%q is not of the form s3://BUCKET/PREFIX", text)
	}
	return u.Host, strings.Trim(u.Path, "/"), nil
}

// Bucket is a bucket, or a part of one below a prefix. It is safe for concurrent use.
type Bucket struct {
	client    *minio.Client
	transport *http.Transport
	name      string
	prefix    string // empty, or with a slash at its end
	most      int    // how many objects a listing may have
}

var _ dataplane.ObjectStore = (*Bucket)(nil)

// New returns a bucket, without any request to it.
func New(cfg Config) (*Bucket, error) {
	if cfg.Name == "" {
		return nil, errors.New("bucket: no name given")
	}
	u, err := cfg.endpointURL()
	if err != nil {
		return nil, err
	}
	creds, err := cfg.credentials()
	if err != nil {
		return nil, err
	}
	transport, err := minio.DefaultTransport(u.Scheme == "https") // vet:allow its dialer is replaced
	if err != nil {
		return nil, fmt.Errorf("bucket: %w", err)
	}
	dial := new(names.Resolver).Dialer(net.Dialer{Timeout: dialTimeout})
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return watched{conn, maxSilence}, err
	}
	if u.Scheme == "https" {
		transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: cfg.RootCAs}
	}
	if cfg.Retries <= 0 {
		cfg.Retries = 3
	}
	client, err := minio.New(u.Host, &minio.Options{
		Creds: creds, Secure: u.Scheme == "https", Transport: bounded{transport}, Region: cfg.Region, MaxRetries: cfg.Retries,
	})
	if err != nil {
		return nil, fmt.Errorf("bucket: %w", err)
	}
	b := &Bucket{client: client, transport: transport, name: cfg.Name, most: maxObjects}
	if p := strings.Trim(cfg.Prefix, "/"); p != "" {
		b.prefix = p + "/"
	}
	return b, nil
}

// dialTimeout is that of minio's own dialer.
const dialTimeout = 30 * time.Second

// maxSilence is after how long without traffic a connection fails. A whole object may take
// longer on a slow link.
const maxSilence = time.Minute

// watched is a connection that fails after some time without traffic.
type watched struct {
	net.Conn
	silence time.Duration
}

func (w watched) Read(b []byte) (int, error) {
	_ = w.SetDeadline(time.Now().Add(w.silence)) // fails on a closed connection, as Read does
	return w.Conn.Read(b)
}

func (w watched) Write(b []byte) (int, error) {
	_ = w.SetDeadline(time.Now().Add(w.silence))
	return w.Conn.Write(b)
}

// The limits of a listing. A page has up to 1000 objects with names of up to 1 KiB.
const (
	maxPage    = 16 << 20
	maxObjects = 100_000
)

// bounded limits answers that the client reads into memory. These are the answers to requests
// with a query; Get limits objects itself.
type bounded struct{ *http.Transport }

func (b bounded) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := b.Transport.RoundTrip(req)
	if err == nil && req.URL.RawQuery != "" {
		resp.Body = &boundedBody{resp.Body, maxPage}
	}
	return resp, err
}

type boundedBody struct {
	io.ReadCloser
	left int
}

func (b *boundedBody) Read(p []byte) (int, error) {
	if b.left <= 0 {
		return 0, fmt.Errorf("the response is larger than %d bytes", maxPage)
	}
	n, err := b.ReadCloser.Read(p[:min(len(p), b.left)])
	b.left -= n
	return n, err
}

func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

func (c *Config) credentials() (*credentials.Credentials, error) {
	switch {
	case c.CredentialsFile != "":
		profile := c.Profile
		if profile == "" {
			profile = "default"
		}
		f := &fileCredentials{file: credentials.FileAWSCredentials{Filename: c.CredentialsFile, Profile: profile}}
		if _, err := f.Retrieve(); err != nil {
			return nil, fmt.Errorf("bucket: credentials: %w", err)
		}
		return credentials.New(f), nil
	case c.AccessKeyID == "" || c.SecretAccessKey == "":
		return nil, errors.New("bucket: no credentials given")
	}
	return credentials.NewStaticV4(c.AccessKeyID, c.SecretAccessKey, c.SessionToken), nil
}

// fileCredentials are credentials in a file that is read again every minute.
type fileCredentials struct {
	credentials.Expiry
	file credentials.FileAWSCredentials
}

const rereadCredentials = time.Minute

// Retrieve implements credentials.Provider.
func (f *fileCredentials) Retrieve() (credentials.Value, error) {
	return f.RetrieveWithCredContext(nil)
}

// RetrieveWithCredContext implements credentials.Provider.
func (f *fileCredentials) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := f.file.RetrieveWithCredContext(cc)
	var unreadable *fs.PathError
	switch {
	case errors.As(err, &unreadable):
		return v, err
	case err != nil: // left out: it may quote a line with a secret
		return v, fmt.Errorf("%s is not in AWS's shared format, or has no credentials for the profile %q", f.file.Filename, f.file.Profile)
	}
	if v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return v, fmt.Errorf("%s has no credentials for the profile %q", f.file.Filename, f.file.Profile)
	}
	f.SetExpiration(time.Now().Add(rereadCredentials), 0)
	return v, nil
}

// Close closes idle connections.
func (b *Bucket) Close() { b.transport.CloseIdleConnections() }

// List implements dataplane.ObjectStore.
func (b *Bucket) List(ctx context.Context, prefix string) ([]dataplane.Object, error) {
	var out []dataplane.Object
	for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true}) {
		if o.Err != nil {
			return nil, b.explain(o.Err)
		}
		if len(out) == b.most {
			return nil, b.explain(fmt.Errorf("there are more than %d objects under %s", b.most, b.prefix+prefix))
		}
		out = append(out, dataplane.Object{Name: strings.TrimPrefix(o.Key, b.prefix), Size: o.Size, Modified: o.LastModified})
	}
	if err := ctx.Err(); err != nil { // the listing just ends with the context
		return nil, b.explain(err)
	}
	return out, nil
}

// maxObject is the largest object that Get reads.
const maxObject = 1 << 30

// Get implements dataplane.ObjectStore.
func (b *Bucket) Get(ctx context.Context, name string) ([]byte, error) {
	o, err := b.client.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, b.explain(err)
	}
	defer o.Close()
	content, err := io.ReadAll(io.LimitReader(o, maxObject+1))
	switch {
	case minio.ToErrorResponse(err).Code == "NoSuchKey":
		return nil, dataplane.ErrNoObject
	case err != nil:
		return nil, b.explain(err)
	case len(content) > maxObject:
		return nil, fmt.Errorf("object %s is larger than %d bytes", b.prefix+name, maxObject)
	}
	return content, nil
}

// Put implements dataplane.ObjectStore.
func (b *Bucket) Put(ctx context.Context, name string, content []byte) error {
	// Every S3 checks an MD5. Some store the signed chunks, the client's default over
	// plaintext, as content.
	_, err := b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(content), int64(len(content)),
		minio.PutObjectOptions{ContentType: "application/octet-stream", SendContentMd5: true, DisableContentSha256: true})
	return b.explain(err)
}

// Delete implements dataplane.ObjectStore.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	return b.explain(b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}))
}

// explain adds the bucket to an error.
func (b *Bucket) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("bucket %s at %s: %w", b.name, b.client.EndpointURL().Host, err)
}

// CheckValues returns an error for a value that [New] would refuse. It reads no file, and accepts missing fields.
func (cfg Config) CheckValues() error {
	_, err := cfg.endpointURL()
	return err
}

func (cfg Config) endpointURL() (*url.URL, error) {
	if cfg.Endpoint == "" {
		cfg.Endpoint = DefaultEndpoint
	}
	u, err := url.Parse(cfg.Endpoint)
	if err != nil || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil {
		return nil, errors.New("bucket: the endpoint must be a URL with only a host, such as https://s3.example.com")
	}
	switch {
	case u.Scheme == "https":
	case u.Scheme == "http" && cfg.Insecure && loopback(u.Hostname()):
	case u.Scheme == "http" && loopback(u.Hostname()):
		return nil, errors.New("bucket: the endpoint has no TLS, which needs Insecure")
	case u.Scheme == "http":
		return nil, errors.New("bucket: an endpoint without TLS must be on loopback")
	default:
		return nil, fmt.Errorf("bucket: the endpoint %q is neither https nor http", cfg.Endpoint)
	}
	return u, nil
}
