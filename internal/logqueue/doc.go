// Package logqueue keeps the destinations of a process's logs from stopping the process.
//
// A [Queue] holds lines in bounded memory and writes them in the background. If its destination is slow, stalled,
// closed or full, it drops whole lines and counts them. A [Set] has the queues of one process, and reports on them
// in metrics, in the status of data planes and in the process's own log.
//
// A write that never returns cannot be interrupted, so its goroutine may outlive [Queue.Flush].
package logqueue
