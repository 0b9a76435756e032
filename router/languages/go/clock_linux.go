package quorate

import "golang.org/x/sys/unix"

// clock returns a monotonic time in microseconds. Unlike Go's own monotonic clock, it keeps running while the
// host is suspended.
func clock() int64 {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic(err)
	}
	return now.Nano() / 1000
}
