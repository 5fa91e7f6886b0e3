// Package loggers sends an entry for each request to log stores: the plugins http-logger,
// tcp-logger, udp-logger, syslog, kafka-logger, loki-logger, elasticsearch-logger and otlp-logger.
//
// A Record says what happened. The embedded gateway makes it itself; Envoy sends what it
// needs by its access log service. A logger formats the record, queues the entry and returns:
// batches leave in the background. Queues have bounds, and every entry is counted as sent or dropped.
package loggers
