// Values that the client of e0cc8e42 stores whole. One build stores them, and another compares them.

package main

import (
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"quorate"
)

// UUID has the marshalers of the usual UUID packages.
type UUID [16]byte

func (u UUID) MarshalBinary() ([]byte, error)     { return u[:], nil }
func (u *UUID) UnmarshalBinary(data []byte) error { *u = UUID(data); return nil }

func (u UUID) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:]), nil
}

func (u *UUID) UnmarshalText(text []byte) error {
	_, err := hex.Decode(u[:], slices.Concat(text[:8], text[9:13], text[14:18], text[19:23], text[24:]))
	return err
}

type Color int

var colors = []string{"red", "green", "blue"}

func (c Color) MarshalText() ([]byte, error) { return []byte(colors[c]), nil }

func (c *Color) UnmarshalText(text []byte) error {
	if *c = Color(slices.Index(colors, string(text))); *c < 0 {
		return fmt.Errorf("%q is no color", text)
	}
	return nil
}

// Price has exported fields, and another form in JSON.
type Price struct {
	Cents    int64
	Currency string
}

func (p Price) MarshalJSON() ([]byte, error) {
	return fmt.Appendf(nil, `"%d %s"`, p.Cents, p.Currency), nil
}

func (p *Price) UnmarshalJSON(data []byte) error {
	_, err := fmt.Sscanf(string(data), `"%d %3s"`, &p.Cents, &p.Currency)
	return err
}

type Order struct {
	Wait   time.Duration       `json:"wait"`
	ID     UUID                `json:"id"`
	Host   netip.Addr          `json:"host"`
	Tags   map[string]struct{} `json:"tags"`
	Color  Color               `json:"color"`
	Price  Price               `json:"price"`
	Placed time.Time           `json:"placed"`
	Pauses []time.Duration     `json:"pauses"`
	Parent *UUID               `json:"parent"`
}

var (
	id    = UUID{0x12, 0x3e, 0x45, 0x67, 0xe8, 0x9b, 0x42, 0xd3, 0xa4, 0x56, 0x42, 0x66, 0x14, 0x17, 0x40, 1}
	order = Order{
		Wait: 90 * time.Second, ID: id, Host: netip.MustParseAddr("192.0.2.7"),
		Tags: map[string]struct{}{"gift": {}, "by air": {}, "urgent": {}}, Color: 2, Price: Price{1999, "EUR"},
		Placed: time.Date(2024, 2, 29, 12, 30, 0, 123456000, time.UTC),
		Pauses: []time.Duration{0, time.Nanosecond, -1500 * time.Millisecond}, Parent: &id,
	}
	keys   = []any{order.Wait, order.ID, order.Host, order.Color}
	values = append([]any{order.Tags, order.Price, order.Placed, order.Pauses, order}, keys...)
)

// Each type of handle takes long to compile. So only Order has its own, and the other values go as any.
func store(client *quorate.Client) {
	for _, origin := range []string{"built", "read"} {
		holdersOf[Order](client, origin).store(order)
		for _, value := range values {
			holdersOf[any](client, fmt.Sprintf("%s %T", origin, value)).store(value)
		}
	}
	for _, key := range keys {
		name := fmt.Sprintf("key %T", key)
		must(quorate.MapOf[any, any](client, name+" map").Put(ctx, key, "old"))
		must(quorate.MultimapOf[any, any](client, name+" multimap").Put(ctx, key, "old"))
		must(quorate.SetOf[any](client, name+" set").Add(ctx, key))
	}
}

func compare(client *quorate.Client) {
	read := found(holdersOf[Order](client, "read").entries.Get(ctx, "swapped"))
	same("read an order", read, order)
	holdersOf[Order](client, "read").compare(read)
	holdersOf[Order](client, "built").compare(order)
	for _, value := range values {
		name, read := fmt.Sprintf("read %T", value), reflect.New(reflect.TypeOf(value))
		raw := found(quorate.ValueOf[quorate.Raw](client, name+" value").Get(ctx))
		same(name+": unmarshal", quorate.Unmarshal(raw, read.Interface()), nil)
		same(name, read.Elem().Interface(), value)
		holdersOf[any](client, name).compare(read.Elem().Interface())
		holdersOf[any](client, fmt.Sprintf("built %T", value)).compare(value)
	}
	compareKey(client, order.Wait, int64(order.Wait))
	compareKey(client, order.ID, quorate.Bytes(order.ID[:]))
	compareKey(client, order.Host, quorate.Bytes(must(order.Host.MarshalBinary())))
	compareKey(client, order.Color, int(order.Color))
}

// Such a key is refused. Listings still read it, and calls find it in the form that the manual names.
func compareKey[K comparable](client *quorate.Client, key K, stored any) {
	name := fmt.Sprintf("key %T", key)
	set := quorate.SetOf[K](client, name+" set")
	_, err := set.Add(ctx, key)
	same(name+": set add", errors.Is(err, quorate.ErrInvalidArgument), true)
	var members []K
	for member, err := range set.Elements(ctx) {
		members = append(members, must(member, err))
	}
	same(name+": set elements", members, []K{key})
	same(name+": set remove", must(quorate.SetOf[any](client, name+" set").Remove(ctx, stored)), true)
	entries := quorate.MapOf[any, any](client, name+" map")
	multi := quorate.MultimapOf[any, any](client, name+" multimap")
	same(name+": map compareAndSet", must(entries.CompareAndSet(ctx, stored, "old", "new")), true)
	same(name+": multimap get", must(multi.Get(ctx, stored)), []any{"old"})
}

// holders are the primitives that compare values. Each write that compares gets its own copy of the value.
type holders[V any] struct {
	name    string
	entries quorate.Map[any, V]
	sorted  quorate.SortedMap[any, V]
	value   quorate.Value[V]
	list    quorate.List[V]
	multi   quorate.Multimap[any, V]
}

func holdersOf[V any](c *quorate.Client, name string) holders[V] {
	return holders[V]{
		name, quorate.MapOf[any, V](c, name+" map"), quorate.SortedMapOf[any, V](c, name+" sorted"),
		quorate.ValueOf[V](c, name+" value"), quorate.ListOf[V](c, name+" list"),
		quorate.MultimapOf[any, V](c, name+" multimap"),
	}
}

func (h holders[V]) store(it V) {
	for _, key := range []string{"swapped", "removed"} {
		must(h.entries.Put(ctx, key, it))
		must(h.sorted.Put(ctx, key, it))
		must(h.multi.Put(ctx, key, it))
	}
	must(h.value.Set(ctx, it))
	must(h.list.Append(ctx, it))
}

func (h holders[V]) compare(it V) {
	holds := func(what string, ok bool) { same(h.name+": "+what, ok, true) }
	holds("map compareAndSet", must(h.entries.CompareAndSet(ctx, "swapped", it, it)))
	holds("map remove", must(h.entries.Remove(ctx, "removed", quorate.WithValue(it))))
	holds("sorted map compareAndSet", must(h.sorted.CompareAndSet(ctx, "swapped", it, it)))
	holds("sorted map remove", must(h.sorted.Remove(ctx, "removed", quorate.WithValue(it))))
	holds("value compareAndSet", must(h.value.CompareAndSet(ctx, it, it)))
	index, listed, err := h.list.Index(ctx, it)
	holds("list index", must(listed, err) && index == 0)
	holds("list remove", must(h.list.Remove(ctx, it)))
	holds("multimap contains", must(h.multi.Contains(ctx, "removed", it)))
	holds("multimap remove", must(h.multi.Remove(ctx, "removed", it)))
	isAdded, err := h.multi.Put(ctx, "swapped", it)
	holds("multimap put adds nothing", !isAdded && (err == nil || errors.Is(err, quorate.ErrInvalidArgument)))
	holds("multimap count", must(h.multi.Count(ctx, "swapped")) == 1)
}
