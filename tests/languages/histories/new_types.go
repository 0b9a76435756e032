// The types that the client of the last release lacks. interpreter.go is also built with that client.
package main

import (
	"time"

	"quorate"
)

func init() {
	openers["ratelimit"] = of(quorate.RateLimitOf[string], quorate.WithRate(1), quorate.WithPer(24*time.Hour))
}
