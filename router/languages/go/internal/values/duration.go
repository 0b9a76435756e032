package values

// Converts durations to and from ISO 8601 strings.

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"
)

// formatDuration writes days and seconds, as Python does.
func formatDuration(d time.Duration) string {
	const day, second = uint64(24 * time.Hour), uint64(time.Second)
	text, size := "P", uint64(d)
	if d < 0 {
		text, size = "-P", -size
	}
	if size >= day || size == 0 {
		text += fmt.Sprintf("%dD", size/day)
	}
	if size %= day; size != 0 {
		seconds := strings.TrimRight(fmt.Sprintf("%d.%09d", size/second, size%second), "0")
		text += "T" + strings.TrimSuffix(seconds, ".") + "S"
	}
	return text
}

var (
	isoDuration = regexp.MustCompile(strings.ReplaceAll(
		`^([-+]?)P(?:#W)?(?:#D)?(?:T(?:#H)?(?:#M)?(?:#S)?)?$`, "#", `([-+]?\d+(?:\.\d+)?)`))
	isoUnits = [...]time.Duration{7 * 24 * time.Hour, 24 * time.Hour, time.Hour, time.Minute, time.Second}
)

// parseDuration parses an ISO 8601 duration. It also accepts a sign before each number, as Java writes it.
func parseDuration(text string) (time.Duration, error) {
	text = strings.ToUpper(strings.ReplaceAll(text, ",", "."))
	parts := isoDuration.FindStringSubmatch(text)
	if parts == nil || len(text) > 200 || strings.HasSuffix(text, "P") || strings.HasSuffix(text, "T") {
		return 0, errors.New(`the text is no duration of days, hours, minutes and seconds, such as "PT1M30S"`)
	}
	sum := new(big.Rat)
	for i, unit := range isoUnits {
		if part, ok := new(big.Rat).SetString(parts[2+i]); ok {
			sum.Add(sum, part.Mul(part, big.NewRat(int64(unit), 1)))
		}
	}
	if parts[1] == "-" {
		sum.Neg(sum)
	}
	if !sum.IsInt() || !sum.Num().IsInt64() {
		return 0, fmt.Errorf("%s does not fit time.Duration: read it as a string", text)
	}
	return time.Duration(sum.Num().Int64()), nil
}
