//go:build !linux

package quorate

import "time"

var started = time.Now()

// clock returns a monotonic time in microseconds. On some systems it stops while the host is suspended.
func clock() int64 { return time.Since(started).Microseconds() }
