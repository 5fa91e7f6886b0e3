package gateway

import (
	"bufio"
	"cmp"
	"io"
	"net/http"
	"sync"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
)

// encoding is a content coding with its settings.
type encoding struct {
	name       string // in Accept-Encoding: gzip or br
	level      int
	windowBits int // of brotli; 0 is its default
}

// cost is an estimate of a compressor's memory.
func (e encoding) cost() int {
	if e.name == "gzip" {
		return 1 << 20
	}
	return 2<<20 + 2<<cmp.Or(e.windowBits, 22)
}

func (e encoding) newCompressor() *compressor {
	c := &compressor{out: bufio.NewWriterSize(nil, bufferSize)}
	if e.name == "gzip" {
		c.encoder, _ = gzip.NewWriterLevel(c.out, e.level) // newEncoding has checked the level
	} else {
		c.encoder = brotli.NewWriterOptions(c.out, brotli.WriterOptions{Quality: e.level, LGWin: e.windowBits})
	}
	return c
}

// compressor compresses one body at a time.
type compressor struct {
	encoder interface {
		io.WriteCloser
		Flush() error
		Reset(io.Writer)
	}
	out *bufio.Writer // gzip writes a few hundred bytes at a time
}

// compressors keeps unused compressors, because a new one takes more CPU than a page. Routes with the same
// encoding share them, and the garbage collector frees them. The zero value is ready.
type compressors struct {
	pools sync.Map // encoding -> *sync.Pool; there are about 200 valid encodings
}

// wrap returns a writer that compresses the body of w. Its Close ends the body.
func (c *compressors) wrap(w http.ResponseWriter, e encoding) *compressedWriter {
	found, ok := c.pools.Load(e)
	if !ok {
		found, _ = c.pools.LoadOrStore(e, &sync.Pool{New: func() any { return e.newCompressor() }})
	}
	pool := found.(*sync.Pool)
	used := pool.Get().(*compressor)
	used.out.Reset(w)
	used.encoder.Reset(used.out)
	return &compressedWriter{ResponseWriter: w, used: used, pool: pool}
}

// compressedWriter compresses the body of a response.
type compressedWriter struct {
	http.ResponseWriter
	used *compressor // nil after Close, when another response may have it
	pool *sync.Pool
}

// Write implements http.ResponseWriter.
func (w *compressedWriter) Write(p []byte) (int, error) {
	if w.used == nil {
		return 0, io.ErrClosedPipe
	}
	return w.used.encoder.Write(p)
}

// Unwrap is for http.ResponseController.
func (w *compressedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// FlushError is Flush for http.ResponseController.
func (w *compressedWriter) FlushError() error {
	if w.used != nil {
		if err := cmp.Or(w.used.encoder.Flush(), w.used.out.Flush()); err != nil {
			return err
		}
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Close writes what is left. Only a compressor that has ended its body is used again.
func (w *compressedWriter) Close() error {
	used := w.used
	w.used = nil
	if used == nil {
		return nil
	}
	if err := cmp.Or(used.encoder.Close(), used.out.Flush()); err != nil {
		return err
	}
	used.out.Reset(nil)
	w.pool.Put(used)
	return nil
}
