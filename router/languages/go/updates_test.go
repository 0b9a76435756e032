//go:build unix

// The tests that connect need a new cluster at QUORATE_URL. tests/languages/test_go.py provides one.

package quorate

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

type (
	line struct {
		Item  string `json:"item"`
		Count int    `json:"count,omitempty"`
	}
	profile struct {
		Age    int                `json:"age"`
		Main   line               `json:"main,omitzero"`
		Spare  *line              `json:"spare,omitempty"`
		Lines  []line             `json:"lines,omitempty"`
		Set    map[line]struct{}  `json:"set,omitempty"`
		ByTime map[time.Time]line `json:"by_time,omitempty"`
		Moved  *renamed           `json:"moved,omitempty"`
		Sums   []summed           `json:"sums,omitempty"`
	}
	summed  struct{ A, B int }
	renamed struct{ name string } // It also reads its field's previous name.
)

func (s summed) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct{ A, B, Sum int }{s.A, s.B, s.A + s.B})
}

func (r renamed) MarshalJSON() ([]byte, error) { return json.Marshal(map[string]string{"new": r.name}) }

func (r *renamed) UnmarshalJSON(b []byte) error {
	return json.Unmarshal(b, &struct{ Old, New *string }{&r.name, &r.name})
}

func untyped(text string) (value any) {
	err := json.Unmarshal([]byte(text), &value)
	return must(value, err)
}

// fromJSON encodes JSON's numbers as integers.
func fromJSON(text string) Raw { return must(Marshal(literal{text})) }

func sameJSON(t *testing.T, got Raw, want string) {
	t.Helper()
	same(t, untyped(must(readAs(literal{}, got)).(literal).json), untyped(want))
}

func TestAnUpdateKeepsTheFieldsThatItsStructLacksOrIsRefused(t *testing.T) {
	const tea, noonText = `{"item":"tea","x":1}`, `"2030-05-17T12:00:00`
	older := func(p *profile) { p.Age++ }
	for _, c := range []struct {
		stored string
		change func(*profile)
		want   string // Empty if the update is refused.
	}{
		{`{"age":1,"x":[{"y":null}]}`, older, `{"age":2,"x":[{"y":null}]}`},
		{`{"AGE":1,"x":1}`, older, `{"age":2,"x":1}`},
		{`{"main":` + tea + `}`, func(p *profile) { p.Main.Item = "a" }, `{"age":0,"main":{"item":"a","x":1}}`},
		{`{"main":` + tea + `}`, func(p *profile) { p.Main.Item = "" }, `{"age":0,"main":{"x":1}}`},
		{`{"spare":` + tea + `}`, older, `{"age":1,"spare":` + tea + `}`},
		{`{"spare":` + tea + `}`, func(p *profile) { p.Spare = nil }, `{"age":0}`},
		{`{"lines":[` + tea + `],"set":[` + tea + `]}`, older, `{"age":1,"lines":[` + tea + `],"set":[` + tea + `]}`},
		{`{"lines":[` + tea + `]}`, func(p *profile) { p.Lines[0].Count++ }, ``},
		{`{"set":[` + tea + `]}`, func(p *profile) { p.Set[line{}] = struct{}{} }, ``},
		{`{"lines":[` + tea + `]}`, func(p *profile) { p.Lines = nil }, `{"age":0}`},
		{
			`{"x":1,"lines":[{"item":"a","count":0}]}`, func(p *profile) { p.Lines[0].Item = "b" },
			`{"age":0,"x":1,"lines":[{"item":"b"}]}`,
		},
		{
			`{"by_time":{` + noonText + `+00:00":` + tea + `}}`, older,
			`{"age":1,"by_time":{` + noonText + `Z":` + tea + `}}`,
		},
		{`{"by_time":{` + noonText + `Z":` + tea + `}}`, func(p *profile) { clear(p.ByTime) }, `{"age":0}`},
		{
			`{"moved":{"old":"a","x":1}}`, func(p *profile) { p.Moved.name = "b" },
			`{"age":0,"moved":{"new":"b","x":1}}`,
		},
		{
			`{"sums":[{"A":1,"B":1,"Sum":2}]}`, func(p *profile) { p.Sums[0].A++ },
			`{"age":0,"sums":[{"A":2,"B":1,"Sum":3}]}`,
		},
	} {
		value := must(readAs(profile{}, fromJSON(c.stored))).(profile)
		c.change(&value)
		kept, err := keepUnknown(reflect.TypeFor[profile](), fromJSON(c.stored), must(Marshal(value)))
		if c.want == "" {
			is(t, err, ErrInvalidArgument)
			same(t, strings.Contains(err.Error(), `field "x"`), true)
		} else {
			sameJSON(t, must(kept, err), c.want)
		}
	}
}

// updater is a call that reads the stored profile, and adds a year.
type updater struct {
	put    func(Raw, ...Option)
	entry  func() Entry[Raw]
	update func(old profile, options ...Option) error
}

func updaters(ctx context.Context, c *Client, name string) (all []updater) {
	birthday := func(p profile, _ bool) (profile, error) {
		p.Age, p.Lines = p.Age+1, nil
		if p.Spare != nil {
			p.Lines = []line{*p.Spare}
		}
		return p, nil
	}
	add := func(
		put func(Raw, ...Option), find func() (Entry[Raw], bool, error), compute func(...Option) (profile, error),
		swap func(old, updated profile, options ...Option) *Step[bool],
		replace func(profile, int64, ...Option) *Step[bool],
	) {
		entry := func() Entry[Raw] { e, _, err := find(); return must(e, err) }
		all = append(all, updater{put, entry, func(_ profile, o ...Option) error { return errorOf(compute(o...)) }})
		for _, step := range []func(profile, ...Option) *Step[bool]{
			func(p profile, o ...Option) *Step[bool] { return swap(p, must(birthday(p, true)), o...) },
			func(p profile, o ...Option) *Step[bool] {
				return replace(must(birthday(p, true)), entry().Revision, o...)
			},
		} {
			all = append(all,
				updater{put, entry, func(p profile, o ...Option) error { return step(p, o...).do(ctx) }},
				updater{put, entry, func(p profile, o ...Option) error { return c.Transact(ctx, step(p, o...)) }})
		}
	}
	m, s := MapOf[string, profile](c, name+" map", WithPinned()), SortedMapOf[string, profile](c, name+" sorted")
	v := ValueOf[profile](c, name+" value")
	add(func(it Raw, o ...Option) { must(Map[string, Raw](m).Put(ctx, "k", it, o...)) },
		func() (Entry[Raw], bool, error) { return Map[string, Raw](m).Entry(ctx, "k") },
		func(o ...Option) (profile, error) { return m.Compute(ctx, "k", birthday, o...) },
		func(a, b profile, o ...Option) *Step[bool] { return m.Step().CompareAndSet("k", a, b, o...) },
		func(p profile, at int64, o ...Option) *Step[bool] { return m.Step().Replace("k", p, at, o...) })
	add(func(it Raw, o ...Option) { must(SortedMap[string, Raw](s).Put(ctx, "k", it, o...)) },
		func() (Entry[Raw], bool, error) { return SortedMap[string, Raw](s).Entry(ctx, "k") },
		func(o ...Option) (profile, error) { return s.Compute(ctx, "k", birthday, o...) },
		func(a, b profile, o ...Option) *Step[bool] { return s.Step().CompareAndSet("k", a, b, o...) },
		func(p profile, at int64, o ...Option) *Step[bool] { return s.Step().Replace("k", p, at, o...) })
	add(func(it Raw, o ...Option) { must(Value[Raw](v).Set(ctx, it, o...)) },
		func() (Entry[Raw], bool, error) { return Value[Raw](v).Entry(ctx) },
		func(o ...Option) (profile, error) { return v.Compute(ctx, birthday, o...) },
		v.Step().CompareAndSet, v.Step().Replace)
	return all
}

func TestEachUpdateKeepsUnknownFieldsOrChangesNothing(t *testing.T) {
	ctx, c := connect(t, Config{})
	for _, u := range updaters(ctx, c, "fields") {
		u.put(fromJSON(`{"age":1,"is_banned":true}`))
		is(t, u.update(profile{Age: 1}), nil)
		sameJSON(t, u.entry().Value, `{"age":2,"is_banned":true}`)

		const listed = `{"spare":{"item":"b"},"lines":[{"item":"a","x":1}]}`
		u.put(fromJSON(listed))
		is(t, u.update(profile{Spare: &line{Item: "b"}, Lines: []line{{Item: "a"}}}), ErrInvalidArgument)
		sameJSON(t, u.entry().Value, listed)
	}
}

func TestAReplacementOfAnOutdatedRevisionOrAnotherTypeIsNotRefused(t *testing.T) {
	ctx, c := connect(t, Config{})
	m, value := MapOf[string, profile](c, "outdated"), profile{Lines: []line{{}}}
	revision := must(Map[string, Raw](m).Put(ctx, "k", fromJSON(`{"lines":[{"x":1}]}`)))
	same(t, must(m.Replace(ctx, "k", value, revision-1)), false)
	revision = must(Map[string, Raw](m).Put(ctx, "k", fromJSON(`{"age":"a","x":1}`)))
	same(t, must(m.Replace(ctx, "k", value, revision)), true)
}

func TestTreesAndKeySpacesKeepUnknownFieldsUnderARevision(t *testing.T) {
	ctx, c := connect(t, Config{})
	tree, kv, stored := TreeOf[profile](c, "newer tree"), KVOf[string, profile](c, "newer kv"), `{"age":1,"x":1}`
	revision := must(Tree[Raw](tree).Put(ctx, "/k", fromJSON(stored)))
	_, _, err := tree.Set(ctx, "/k", profile{Age: 2}, WithRevision(revision))
	is(t, err, nil)
	must(kv.Replace(ctx, "k", profile{Age: 2}, must(KV[string, Raw](kv).Put(ctx, "k", fromJSON(stored)))))
	value, _, err := Tree[Raw](tree).Get(ctx, "/k")
	sameJSON(t, must(value, err), `{"age":2,"x":1}`)
	value, _, err = KV[string, Raw](kv).Get(ctx, "k")
	sameJSON(t, must(value, err), `{"age":2,"x":1}`)
}

func TestEachUpdateKeepsTheLifetimeUnlessItNamesOne(t *testing.T) {
	ctx, c := connect(t, Config{})
	for _, u := range updaters(ctx, c, "lifetimes") {
		u.put(fromJSON(`{"age":1}`), WithTTL(time.Hour))
		expires := u.entry().Expires
		is(t, u.update(profile{Age: 1}), nil)
		same(t, u.entry().Expires, expires)
		is(t, u.update(profile{Age: 2}, WithTTL(2*time.Hour)), nil)
		same(t, *u.entry().Expires > *expires, true)
	}
}

func TestASplitCallThatHasStoredAPartIsAmbiguous(t *testing.T) {
	ctx, c := connect(t, Config{})
	for _, add := range []func([]string) error{
		func(all []string) error { return QueueOf[string](c, "split queue").OfferMany(ctx, all) },
		func(all []string) error { return errorOf(LogOf[string](c, "split log").AppendMany(ctx, all)) },
		func(all []string) error { return errorOf(WorkQueueOf[string](c, "split jobs").SubmitMany(ctx, all)) },
	} {
		oversized := strings.Repeat("x", partBytes+1)
		same(t, RetryOf(add([]string{oversized, "a"})), RetryNever)
		err := add([]string{"a", oversized})
		is(t, err, ErrTooLarge)
		same(t, RetryOf(err), RetryAmbiguous)
	}
}

func TestKeysThatOtherLanguagesEncodeDifferentlyAreRefused(t *testing.T) {
	type name string
	entries, multi := MapSteps[any, any]{}, MultimapSteps[string, any]{}
	refused := []any{time.Minute, slog.LevelWarn, netip.MustParseAddr("::1")}
	for i, key := range append(refused, "a", name("a"), uint8(1), Bytes("a"), [2]byte{}, amount{1}) {
		var want error
		if i < len(refused) {
			want = ErrInvalidArgument
		}
		for _, err := range []error{
			entries.Get(key).err, entries.PutMany(map[any]any{key: 1}).err, SetSteps[any]{}.Add(key).err,
			SortedMapSteps[any, any]{}.RemoveRange(WithStart(key)).err,
			multi.Put("a", key).err, multi.ReplaceValues("a", []any{key}).err,
		} {
			is(t, err, want)
		}
		for _, err := range []error{
			entries.Put("a", key).err, multi.Remove("a", key).err, multi.Put("a", must(Marshal(key))).err,
		} {
			is(t, err, nil)
		}
	}
}
