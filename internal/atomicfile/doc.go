// Package atomicfile replaces files atomically and durably. A reader, or a start after a crash, finds
// the old content or the new one. Once a function has returned nil, the change survives a power failure.
//
// A crash can leave a temporary file, .NAME.tmp-*, beside the file NAME.
package atomicfile
