// Go's column of router/languages/values.json. This module has the libraries that the client must not need.
// tests/languages/test_go_values.py runs it, with a cluster at QUORATE_URL.
package values

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"math/big"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/google/uuid"
	"github.com/shopspring/decimal"

	"quorate"
)

type (
	Color         string
	Level         int
	Money         struct{ cents int64 }
	Day           time.Time
	TimeOfDay     time.Time
	LocalDateTime time.Time
	User          struct {
		Name string   `json:"name"`
		Age  int      `json:"age"`
		Tags []string `json:"tags"`
	}
	Point struct {
		X int `json:"x"`
		Y int `json:"y"`
	}
	Contact struct {
		Name  string  `json:"name"`
		Phone *string `json:"phone"`
	}
	Line struct {
		Price decimal.Decimal `json:"price"`
		Color Color           `json:"color"`
	}
	Order struct {
		ID    uuid.UUID           `json:"id"`
		Due   Day                 `json:"due"`
		Wait  time.Duration       `json:"wait"`
		Roles map[string]struct{} `json:"roles"`
		Lines []Line              `json:"lines"`
		Buyer *Contact            `json:"buyer"`
	}
)

const local = "2006-01-02T15:04:05"

func format(t time.Time, layout string) ([]byte, error) { return t.AppendFormat(nil, layout), nil }

func parse(to *time.Time, layout string, text []byte) (err error) {
	*to, err = time.Parse(layout, string(text))
	return err
}

func (m Money) MarshalJSON() ([]byte, error)          { return json.Marshal(m.cents) }
func (m *Money) UnmarshalJSON(b []byte) error         { return json.Unmarshal(b, &m.cents) }
func (d Day) MarshalText() ([]byte, error)            { return format(time.Time(d), time.DateOnly) }
func (d *Day) UnmarshalText(b []byte) error           { return parse((*time.Time)(d), time.DateOnly, b) }
func (t TimeOfDay) MarshalText() ([]byte, error)      { return format(time.Time(t), time.TimeOnly) }
func (t *TimeOfDay) UnmarshalText(b []byte) error     { return parse((*time.Time)(t), time.TimeOnly, b) }
func (t LocalDateTime) MarshalText() ([]byte, error)  { return format(time.Time(t), local) }
func (t *LocalDateTime) UnmarshalText(b []byte) error { return parse((*time.Time)(t), local, b) }

var (
	id     = uuid.MustParse("12345678-1234-5678-1234-567812345678")
	moment = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	day    = Day(time.Date(2030, 5, 17, 0, 0, 0, 0, time.UTC))
	price  = decimal.RequireFromString("19.95")
	values = map[string]any{
		"null": (*string)(nil), "true": true, "false": false, "zero": int64(0), "negative": int64(-1000),
		"largest integer": int64(math.MaxInt64), "smallest integer": int64(math.MinInt64), "whole float": 1.0,
		"short float": 1.5, "long float": 0.1, "infinity": math.Inf(1), "empty text": "", "text": "grüße 😀",
		"short text": "ab", "empty bytes": []byte{}, "bytes": []byte{0, 255}, "empty list": []any{},
		"list": []any{int64(1), "a", nil}, "empty dict": map[string]any{},
		"record": User{"alice", 3, []string{"a"}}, "date": moment, "uuid": id, "decimal": price,
		"date with microseconds": moment.Add(123456 * time.Microsecond),
		"date with an offset":    must(time.Parse(time.RFC3339, "2030-01-02T03:04:05+02:00")),
		"long decimal":           decimal.RequireFromString("-12345678901234567890.0123456789012345678901"),
		"big integer":            big.NewInt(10), "day": day, "date without its zone": LocalDateTime(moment),
		"time of day":    TimeOfDay(time.Date(0, 1, 1, 12, 30, 15, 0, time.UTC)),
		"short duration": 1500 * time.Millisecond, "no duration": time.Duration(0),
		"long duration": 24*time.Hour + 90*time.Second, "negative duration": -90 * time.Second,
		"enum of texts": Color("RED"), "enum of integers": Level(3), "own marshaler": Money{1999},
		"set of texts":           setOf("writer", "admin", "reader", "Zoe", "\uff21", "😀"),
		"set of integers":        setOf[int64](100, -3, 17, 2),
		"set of records":         setOf(Point{2, 1}, Point{1, 30}, Point{1, 2}),
		"dict with integer keys": map[int]string{1: "a", 20: "b"},
		"dict with uuid keys":    map[uuid.UUID]int64{id: 1},
		"optional field":         Contact{"ann", new("110")}, "empty optional field": Contact{"ann", nil},
		"nested record": Order{
			id, day, 30 * time.Second, setOf("b", "a"), []Line{{price, "RED"}}, &Contact{"ann", nil},
		},
	}
)

func setOf[T comparable](all ...T) map[T]struct{} {
	set := map[T]struct{}{}
	for _, one := range all {
		set[one] = struct{}{}
	}
	return set
}

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func wantRead(t *testing.T, data []byte, want any) {
	t.Helper()
	back := reflect.New(reflect.TypeOf(want))
	err := quorate.Unmarshal(data, back.Interface())
	if got := back.Elem().Interface(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%x: got %v, %v, want %v", data, got, err, want)
	}
}

func TestGoWritesEachRowAndReadsWhatEachLanguageWrites(t *testing.T) {
	var rows []struct {
		Name, Stored, Refused string
		Accepted              []string
		Writes                map[string]string
	}
	if err := json.Unmarshal(must(os.ReadFile("../../../router/languages/values.json")), &rows); err != nil {
		t.Fatal(err)
	}
	client := must(quorate.Connect(t.Context(), ""))
	defer client.Close()
	untyped := quorate.ValueOf[any](client, "row")
	raw := quorate.ValueOf[quorate.Raw](client, "row")
	for _, row := range rows {
		t.Run(row.Name, func(t *testing.T) {
			ctx := t.Context()
			if row.Stored == "" {
				if row.Refused == "" {
					return // An empty Raw is null.
				}
				_, err := raw.Set(ctx, must(hex.DecodeString(row.Refused)))
				if quorate.RetryOf(err) != quorate.RetryNever {
					t.Errorf("got %v", err)
				}
				return
			}
			value := values[row.Name]
			must(untyped.Set(ctx, value))
			stored, _, err := raw.Get(ctx)
			for _, data := range [][]byte{must(quorate.Marshal(value)), must(stored, err)} {
				if hex.EncodeToString(data) != row.Stored {
					t.Errorf("got %x, want %s", data, row.Stored)
				}
			}
			for _, form := range append(slices.Collect(maps.Values(row.Writes)), row.Stored) {
				wantRead(t, must(hex.DecodeString(form)), value)
			}
			for _, form := range row.Accepted {
				if _, isTime := value.(time.Time); !isTime { // Only the service cuts nanoseconds.
					wantRead(t, must(hex.DecodeString(form)), value)
				}
			}
			back, _, err := untyped.Get(ctx)
			if !must(untyped.CompareAndSet(ctx, must(back, err), 0)) {
				t.Error("the value that was read differs from the stored one")
			}
		})
	}
}

func TestTheFormsOfTheFirstReleaseReadTheSameOrAreUnreadable(t *testing.T) {
	first := must(cbor.EncOptions{
		Time: cbor.TimeRFC3339Nano, TimeTag: cbor.EncTagRequired, NilContainers: cbor.NilContainerAsEmpty,
	}.EncMode())
	emptied := []string{"day", "time of day", "date without its zone", "own marshaler", "nested record"}
	for name, value := range values {
		data := must(first.Marshal(value))
		if !slices.Contains(emptied, name) {
			wantRead(t, data, value)
			continue
		}
		err := quorate.Unmarshal(data, reflect.New(reflect.TypeOf(value)).Interface())
		if !errors.Is(err, quorate.ErrUnreadable) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
