// Package redisserver runs the machine's redis-server for tests, on loopback.
package redisserver
