//go:build unix

// These tests need no cluster. tests/languages/values has the rows of values.json.

package quorate

import (
	"bytes"
	"cmp"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/big"
	"math/rand/v2"
	"net"
	"net/netip"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// firstEncoder is the encoder of the first release.
var firstEncoder = must(cbor.EncOptions{
	Time: cbor.TimeRFC3339Nano, TimeTag: cbor.EncTagRequired, NilContainers: cbor.NilContainerAsEmpty,
}.EncMode())

type (
	amount    struct{ cents int64 }
	literal   struct{ json string }
	digits    struct{ number string }
	calendar  time.Time
	bareTime  time.Time
	dollars   int64 // Counts cents.
	prefixed  string
	weather   struct{ Celsius int }
	unordered map[string]bool
	writeOnly struct{ text string }
	masked    struct{ text string }
	viaOwn    struct{ n int }
	filter    struct {
		Pattern  string
		compiled *regexp.Regexp
	}
	stamped struct {
		time.Time
		Name string
	}
	ownAndMore struct {
		viaOwn
		Name string
	}
	chain   struct{ Next *chain }
	inner   struct{ ID, Count int }
	shadows struct {
		*inner
		ID int
	}
)

func (a amount) MarshalJSON() ([]byte, error)    { return json.Marshal(a.cents) }
func (a *amount) UnmarshalJSON(b []byte) error   { return json.Unmarshal(b, &a.cents) }
func (l *literal) MarshalJSON() ([]byte, error)  { return []byte(l.json), nil }
func (l *literal) UnmarshalJSON(b []byte) error  { l.json = string(b); return nil }
func (p prefixed) MarshalText() ([]byte, error)  { return []byte("id-" + p), nil }
func (p *prefixed) UnmarshalText(b []byte) error { *p = prefixed(b[3:]); return nil }
func (w writeOnly) MarshalText() ([]byte, error) { return []byte(w.text), nil }
func (masked) MarshalText() ([]byte, error)      { return []byte("***"), nil }
func (m *masked) UnmarshalText(b []byte) error   { m.text = string(b); return nil }

type viaJSONBytes struct{ Name, token string }

func (v viaJSONBytes) MarshalBinary() ([]byte, error)  { return json.Marshal(v) }
func (v *viaJSONBytes) UnmarshalBinary(b []byte) error { return json.Unmarshal(b, v) }

type (
	cached   struct{ Name, lower string }
	document map[string]any
	folded   string
	account  struct{ ID, Password string }
	envelope struct{ Body any }
)

func (c cached) MarshalBinary() ([]byte, error)    { return []byte(c.Name), nil }
func (d document) MarshalBinary() ([]byte, error)  { return json.Marshal(d) }
func (d *document) UnmarshalBinary(b []byte) error { return json.Unmarshal(b, d) }
func (f folded) MarshalBinary() ([]byte, error)    { return bytes.ToLower([]byte(f)), nil }
func (f *folded) UnmarshalBinary(b []byte) error   { *f = folded(b); return nil }
func (a account) Equal(b account) bool             { return a.ID == b.ID }
func (a account) MarshalJSON() ([]byte, error)     { return json.Marshal(struct{ ID string }{a.ID}) }
func (e envelope) MarshalJSON() ([]byte, error)    { return json.Marshal(struct{ Body any }(e)) }
func (e *envelope) UnmarshalJSON(b []byte) error   { return json.Unmarshal(b, (*struct{ Body any })(e)) }

func (c *cached) UnmarshalBinary(b []byte) error {
	*c = cached{string(b), strings.ToLower(string(b))}
	return nil
}

func (v viaOwn) MarshalCBOR() ([]byte, error)  { return cbor.Marshal(v.n) }
func (v *viaOwn) UnmarshalCBOR(b []byte) error { return cbor.Unmarshal(b, &v.n) }
func (d dollars) MarshalJSON() ([]byte, error) { return json.Marshal(float64(d) / 100) }
func (w weather) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, `{"c":%d}`, w.Celsius), nil }
func (f filter) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct{ Pattern string }{f.Pattern})
}
func (u unordered) MarshalJSON() ([]byte, error) { return json.Marshal(slices.Collect(maps.Keys(u))) }
func (c calendar) MarshalText() ([]byte, error) {
	return time.Time(c).AppendFormat(nil, time.DateOnly), nil
}

func (d digits) MarshalJSON() ([]byte, error) { return []byte(d.number), nil }

func (d *digits) UnmarshalJSON(b []byte) error {
	d.number = string(b)
	return errorOf(strconv.ParseFloat(d.number, 64))
}

func (c *calendar) UnmarshalText(b []byte) error {
	t, err := time.Parse(time.DateOnly, string(b))
	*c = calendar(t)
	return err
}

func (d *dollars) UnmarshalJSON(b []byte) error {
	x, err := strconv.ParseFloat(string(b), 64)
	*d = dollars(math.Round(x * 100))
	return err
}

func (w *weather) UnmarshalJSON(b []byte) error {
	return json.Unmarshal(b, &struct{ C *int }{&w.Celsius})
}

func (f *filter) UnmarshalJSON(b []byte) error {
	err := json.Unmarshal(b, &struct{ Pattern *string }{&f.Pattern})
	f.compiled = regexp.MustCompile(f.Pattern)
	return err
}

func (u *unordered) UnmarshalJSON(b []byte) error {
	var all []string
	err := json.Unmarshal(b, &all)
	*u = unordered{}
	for _, one := range all {
		(*u)[one] = true
	}
	return err
}

var noon = time.Date(2030, 5, 17, 12, 0, 0, 0, time.UTC)

// readAs decodes data with the type of the example.
func readAs(example any, data Raw) (any, error) {
	back := reflect.New(reflect.TypeOf(example))
	err := Unmarshal(data, back.Interface())
	return back.Elem().Interface(), err
}

func TestValuesComeBackFromTheirForms(t *testing.T) {
	huge := new(big.Int).Lsh(big.NewInt(1), 70)
	for _, c := range []struct {
		value any
		form  string
	}{
		{amount{1999}, `1999`}, {[]*amount{{1}, nil}, `[1, null]`}, {big.NewRat(1, 3), `"1/3"`},
		{big.NewInt(10), `10`}, {huge, `"1180591620717411303424"`}, {slog.LevelWarn, `"WARN"`},
		{calendar(noon.Add(-12 * time.Hour)), `"2030-05-17"`}, {netip.MustParseAddr("::1"), `"::1"`},
		{net.ParseIP("10.0.0.1"), `"10.0.0.1"`}, {weather{3}, `{"c": 3}`}, {dollars(2000), `2000`},
		{prefixed("a"), `"a"`}, {filter{"a+", regexp.MustCompile("a+")}, `{"Pattern": "a+"}`},
		{unordered{"c": true, "a": true, "b": true}, `["a", "b", "c"]`},
		{literal{`{"b":[1.5,true,null],"a":"<\""}`}, `{"b": [1.5, true, null], "a": "<\""}`},
		{digits{"0.12345678901234567890123"}, `"0.12345678901234567890123"`},
		{digits{"19.90"}, `"19.90"`}, {digits{"19.95"}, `19.95`}, {literal{`{}`}, `{}`},
		{stamped{noon, "a"}, `{"Time": 0("2030-05-17T12:00:00Z"), "Name": "a"}`},
		{stamped{noon, ""}, `{"Time": 0("2030-05-17T12:00:00Z"), "Name": ""}`},
		{struct{ *big.Int }{big.NewInt(3)}, `{"Int": 3}`}, {struct{ amount }{amount{3}}, `3`},
		{shadows{&inner{0, 2}, 3}, `{"Count": 2, "ID": 3}`},
		{map[slog.Level]int{slog.LevelWarn: 1}, `{"WARN": 1}`}, {map[amount]int{{5}: 1}, `{"5": 1}`},
		{map[uint64]int{math.MaxUint64: 1, 2: 2}, `{"18446744073709551615": 1, "2": 2}`},
		{map[time.Duration]int{time.Hour: 1}, `{"PT3600S": 1}`},
		{map[time.Time]int{noon: 1}, `{"2030-05-17T12:00:00Z": 1}`},
		{map[any]struct{}{true: {}, "a": {}, int64(-1): {}}, `[-1, "a", true]`},
		{new(time.Time), `0("0001-01-01T00:00:00Z")`}, {account{"a", "b"}, `{"ID": "a", "Password": "b"}`},
		{envelope{int64(1)}, `{"Body": 1}`}, {envelope{1.0}, `{"Body": 1.0}`},
		{document{"a": int64(1<<60 + 1)}, `{"a": 1152921504606846977}`},
		{time.Duration(math.MinInt64), `"-P106751DT85636.854775808S"`},
		{struct {
			A amount  `json:"a,omitempty"`
			B amount  `json:"b,omitempty"`
			C stamped `json:"c,omitzero"`
			D stamped `json:"d,omitzero"`
		}{A: amount{1}, C: stamped{Name: "a"}}, `{"a": 1, "c": {"Name": "a"}}`},
	} {
		data, err := Marshal(c.value)
		if err != nil {
			t.Errorf("%T: %v", c.value, err)
			continue
		}
		same(t, must(cbor.Diagnose(data)), c.form)
		same(t, must(readAs(c.value, data)), c.value)
		same(t, must(readAs(c.value, must(marshal(c.value, true)))), c.value)
	}
	for _, x := range []*big.Float{big.NewFloat(0.1), big.NewFloat(1.5), new(big.Float).SetInt(huge)} {
		same(t, must(readAs(x, must(Marshal(x)))).(*big.Float).Cmp(x), 0)
	}
}

func TestValuesWithBookkeepingAreStored(t *testing.T) {
	value := &struct {
		sync.RWMutex
		once   sync.Once
		mu     *sync.Mutex
		unused int
		cache  int `cbor:"-"`
		At     *timestamppb.Timestamp
	}{mu: new(sync.Mutex), cache: 1, At: timestamppb.New(noon)}
	value.Lock()
	value.once.Do(func() { must(proto.Marshal(value.At)) })
	same(t, must(cbor.Diagnose(must(Marshal(value)))), `{"At": {"seconds": 1905249600}}`)
	message := must(structpb.NewStruct(map[string]any{"a": 1.5}))
	for _, earlier := range []bool{false, true} {
		back := must(readAs(message, must(marshal(message, earlier))))
		same(t, proto.Equal(back.(proto.Message), message), true)
	}
}

func TestValuesThatAreURLsComeBackAndKeepTheirBytesAsKeys(t *testing.T) {
	value := &url.URL{Scheme: "postgres", User: url.UserPassword("a", "b"), Host: "c", Path: "d"}
	same(t, must(readAs(value, must(Marshal(value)))), any(value))
	same(t, must(marshal(value, true)), Raw(must(firstEncoder.Marshal(value))))
}

func TestValuesThatWouldBeLostAreRefused(t *testing.T) {
	ring, loop, counter := new(chain), map[string]any{}, new(atomic.Int64)
	ring.Next, loop["a"] = ring, loop
	counter.Add(1)
	for _, c := range []struct {
		value any
		says  string
	}{
		{struct{ A []struct{ b int } }{[]struct{ b int }{{0}, {1}}}, ".A[1].b: the field is unexported"},
		{map[string]any{"a": errors.New("b")}, `["a"].s: the field is unexported`},
		{bareTime(noon), "unexported"}, {counter, "unexported"}, {ring, "itself"}, {loop, "itself"},
		{shadows{&inner{1, 2}, 3}, ".inner.ID: another field has the same name"},
		{writeOnly{"a"}, "give it UnmarshalText"}, {masked{"a"}, "as another value"},
		{calendar(noon), "as another value"}, {ownAndMore{viaOwn{1}, "a"}, "give that field a name"},
		{literal{"{"}, "not JSON"}, {literal{`{"a":1,"a":2}`}, "twice"},
		{uint64(math.MaxUint64), "does not fit int64"}, {"\xff", "UTF-8"},
		{map[string]int{"\xff": 1}, "UTF-8"},
		{func() {}, "no stored form"}, {make(chan int), "no stored form"}, {1i, "no stored form"},
		{noon.In(time.FixedZone("", 1)), "whole minutes"}, {noon.AddDate(9000, 0, 0), "year"},
		{noon.In(time.FixedZone("", 25*60*60)), "a day or more"},
		{map[inner]int{{}: 1}, "a key of type"}, {map[any]int{1: 1}, "a key of type"},
		{map[time.Time]struct{}{noon: {}, noon.Add(1): {}}, "two keys"},
		{map[any]int{"a": 1, json.Number("a"): 2}, "two keys"}, {map[any]struct{}{inner{}: {}}, "concrete"},
		{viaJSONBytes{"ann", "secret"}, "as another value"},
	} {
		for _, earlier := range []bool{false, true} {
			_, err := marshal(c.value, earlier)
			if !errors.Is(err, ErrInvalidArgument) || !strings.Contains(err.Error(), c.says) {
				t.Errorf("%T: got %v, want %q", c.value, err, c.says)
			}
		}
	}
	same(t, must(marshal(cached{Name: "A"}, true)), Raw("\x41A")) // Nothing is lost, so the key stays.
	same(t, must(marshal(folded("A"), true)), Raw("\x41a"))
	same(t, must(readAs(json.RawMessage{}, must(Marshal(json.RawMessage(nil))))), any(json.RawMessage(nil)))
	type Limits struct {
		Min int `json:",omitempty"`
		Max int `json:",omitempty"`
	}
	plan := struct{ *Limits }{&Limits{}}
	same(t, must(readAs(plan, must(Marshal(plan)))), any(plan))
	same(t, must(readAs([]any{}, must(Marshal([]any{json.Number("12")})))), any([]any{int64(12)}))
	is(t, errorOf(Marshal(struct{ A fmt.Stringer }{time.Second})), ErrInvalidArgument)
}

func TestValuesAreNotChangedInReading(t *testing.T) {
	for _, c := range [][2]any{
		{300, int8(0)}, {-1, uint(0)}, {1.0, 0}, {1<<53 + 1, 0.0}, {math.MaxInt64, 0.0}, {1e300, float32(0)},
		{1798564400000, time.Time{}},
		{5, true}, {5, ""}, {[]int{1, 2}, [1]int{}}, {[]byte{1}, [2]byte{}},
		{"P1M", time.Second}, {"PT", time.Second}, {"P999999D", time.Second},
		{"PT0.0000000001S", time.Second},
		{map[string]int{"1": 1, "01": 2}, map[int]int{}}, {[][]int{{1}}, map[any]struct{}{}},
		{1.5, big.Int{}}, {big.NewRat(1, 3), big.Rat{}}, {amount{1}, amount{}},
		{struct{ A amount }{amount{1}}, struct{ A amount }{}}, {calendar(noon), calendar{}},
	} {
		if back, err := readAs(c[1], must(firstEncoder.Marshal(c[0]))); !errors.Is(err, ErrUnreadable) {
			t.Errorf("%v as %T: got %v, %v", c[0], c[1], back, err)
		}
	}
	for _, c := range [][2]any{
		{1.0 / 3, float32(1.0 / 3)}, {3, 3.0}, {nil, amount{}}, {1.5, json.Number("1.5")},
		{"PT-1M-30S", -90 * time.Second}, {"P1DT1.5H", 1530 * time.Minute}, {"PT-0.5S", -time.Second / 2},
		{map[string]int{"a": 1}, json.RawMessage(`{"a":1}`)}, {map[string]int{"id": 1, "x": 2}, inner{ID: 1}},
		{map[string]int{"Celsius": 1, "removed": 2}, weather{1}}, {noon, struct{ time.Time }{noon}},
		{[]int{1, 2}, json.RawMessage(`[1,2]`)}, {"a://b", url.URL{Scheme: "a", Host: "b"}},
	} {
		same(t, must(readAs(c[1], must(firstEncoder.Marshal(c[0])))), c[1])
	}
	data := must(hex.DecodeString("bf7f61496144ff01ff")) // Indefinite lengths.
	same(t, must(readAs(inner{}, data)), any(inner{ID: 1}))
}

func TestValuesOfTheFirstReleaseKeepTheirForms(t *testing.T) {
	for _, value := range []any{
		time.Minute, slog.LevelWarn, []slog.Level{1}, weather{3}, dollars(2000), prefixed("id-a"), viaOwn{1},
		unordered{"a": true}, map[string]struct{}{"a": {}}, map[int]struct{}{}, map[prefixed]int{"a": 1},
		netip.MustParseAddr("::1"), net.IP{10, 0, 0, 1}, must(url.Parse("https://a:b@example.com/c?d")),
		big.NewInt(-7), json.RawMessage(`{"a": 1}`), json.Number("1.50"), [2]byte{1, 2}, Bytes("a"), Raw{1},
		sql.NullString{String: "a", Valid: true}, sql.Null[time.Duration]{V: 1, Valid: true}, float32(0.1),
		stamped{Time: noon}, struct{ time.Time }{noon}, ownAndMore{viaOwn: viaOwn{1}}, bareTime{},
		shadows{ID: 1}, map[any]any{"a": noon}, time.Time{}, envelope{int64(1)}, cached{"A", "a"},
		struct {
			_    struct{} `cbor:",toarray"`
			A, B int
		}{A: 1},
		struct {
			A int        `json:"-,"`
			B int        `json:"b,string"`
			C netip.Addr `json:",omitempty"`
			D time.Time  `json:",omitempty"`
			E time.Time  `json:",omitzero"`
			F amount     `json:",omitempty"`
			G *time.Time `json:",omitzero"`
			H int        `json:"x" cbor:"y"`
			I func()     `json:"-"`
		}{B: 1},
	} {
		first := must(firstEncoder.Marshal(value))
		same(t, must(cbor.Diagnose(must(marshal(value, true)))), must(cbor.Diagnose(first)))
		same(t, must(readAs(value, first)), value)
		same(t, fmt.Sprint(must(readAs(value, must(Marshal(value))))), fmt.Sprint(value))
	}
}

type generated struct {
	inner
	Text     string
	Bytes    []byte
	Float    float64
	Short    float32
	At       time.Time
	Wait     *time.Duration `json:"wait,omitempty"`
	Total    amount         `json:"total,omitzero"`
	Price    dollars
	Level    slog.Level
	Big      *big.Int
	Share    *big.Rat
	Address  netip.Addr
	Event    stamped
	Weather  [2]weather
	Tags     unordered
	Set      map[inner]struct{}
	ByNumber map[int64]calendar
	Any      any
	Children []generated
}

func generate(r *rand.Rand, depth int) generated {
	number := func() int64 { return int64(r.Uint64()) >> r.IntN(64) }
	text := func() string { return string([]rune{r.Int32N(128), r.Int32N(0xd000), '😀'}[:r.IntN(4)]) }
	moment := func() time.Time { return time.UnixMicro(r.Int64N(1 << 57)).UTC() }
	g := generated{
		inner: inner{int(number()), r.IntN(3)}, Text: text(), Bytes: []byte(text()), At: moment(),
		Float: float64(number()) / float64(1+r.IntN(4)), Short: r.Float32(), Total: amount{number()},
		Price: dollars(number()), Level: slog.Level(r.IntN(20)), Share: big.NewRat(number()|1, 1<<20),
		Big:     new(big.Int).Lsh(big.NewInt(number()|1), r.UintN(40)),
		Address: netip.AddrFrom4([4]byte{10, byte(number())}), Event: stamped{moment(), text()},
		Weather: [2]weather{{r.IntN(3)}}, Tags: unordered{}, Set: map[inner]struct{}{},
		ByNumber: map[int64]calendar{}, Children: []generated{},
		Any: []any{nil, number(), text(), moment(), map[string]any{text(): 0.1, text(): true}}[r.IntN(5)],
	}
	for range r.IntN(4) {
		g.Wait = new(time.Duration(number()))
		g.Tags[text()], g.Set[inner{int(number()), 1}] = true, struct{}{}
		g.ByNumber[number()] = calendar(moment().Truncate(24 * time.Hour))
		if depth > 0 {
			g.Children = append(g.Children, generate(r, depth-1))
		}
	}
	return g
}

func TestValuesThatAreGeneratedComeBackWithTheSameBytes(t *testing.T) {
	seed := must(strconv.ParseUint(cmp.Or(os.Getenv("QUORATE_TEST_SEED"), "0"), 10, 64))
	for round := range uint64(200) {
		value, earlier := generate(rand.New(rand.NewPCG(seed, round)), 2), round%2 == 0
		data := must(marshal(value, earlier))
		back := must(readAs(value, data))
		if !reflect.DeepEqual(back, value) || !bytes.Equal(must(marshal(back, earlier)), data) {
			t.Fatalf("seed %d, round %d: put %+v, got %+v", seed, round, value, back)
		}
	}
}
