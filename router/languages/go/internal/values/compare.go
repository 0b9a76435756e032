package values

// Checks whether a value is blank, and whether it has survived a round trip through its stored form.

import (
	"math"
	"math/big"
	"net"
	"reflect"
	"slices"
	"time"
)

func isIgnored(owner reflect.Type, i int) bool {
	f := owner.Field(i)
	return tagOf(f) == "-" || isBookkeeping(owner, f)
}

// isBlank reports whether a value has no more contents than the zero value.
func isBlank(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Struct:
		for i := range v.NumField() {
			if !isIgnored(v.Type(), i) && !isBlank(v.Field(i)) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// isAlike is like reflect.DeepEqual. But it treats nil as empty, skips bookkeeping and fields tagged "-",
// compares times to the microsecond, and lets a type's method Equal judge unexported fields.
func isAlike(a, b reflect.Value) bool { return new(comparison).isAlike(a, b) }

type comparison struct {
	seen      map[[2]reflect.Value]bool // The pointers and maps visited, since a value may contain itself.
	isRetyped bool                      // An any held an integer on one side and a float on the other.
}

func (c *comparison) isAlike(a, b reflect.Value) bool {
	switch {
	case !a.IsValid() || !b.IsValid():
		return a.IsValid() == b.IsValid()
	case a.Type() != b.Type(): // Inside an any, JSON turns integers into floats.
		x, y := numberIn(a), numberIn(b)
		c.isRetyped = c.isRetyped || a.CanFloat() != b.CanFloat()
		return x != nil && y != nil && x.Cmp(y) == 0
	case a.Kind() == reflect.Struct && a.CanConvert(timeType):
		truncate := func(v reflect.Value) time.Time {
			return v.Convert(timeType).Interface().(time.Time).Truncate(time.Microsecond)
		}
		return truncate(a).Equal(truncate(b))
	}
	a, b = addressable(a), addressable(b)
	return c.isAlikeByKind(a, b) || equalByMethod(a, b)
}

// hasAlikeFields compares only the stored fields of two structs.
func (c *comparison) hasAlikeFields(a, b reflect.Value, s *shape) bool {
	return !slices.ContainsFunc(s.fields, func(f structField) bool {
		return !c.isAlike(f.valueIn(a), f.valueIn(b))
	})
}

func numberIn(v reflect.Value) *big.Float {
	switch {
	case v.CanInt():
		return new(big.Float).SetInt64(v.Int())
	case v.CanUint():
		return new(big.Float).SetUint64(v.Uint())
	case v.CanFloat() && !math.IsNaN(v.Float()):
		return big.NewFloat(v.Float())
	}
	return nil
}

func (c *comparison) isAlikeByKind(a, b reflect.Value) bool {
	if kind := a.Kind(); kind == reflect.Pointer || kind == reflect.Map {
		if a.UnsafePointer() == b.UnsafePointer() {
			return true
		}
		pair := [2]reflect.Value{reflect.ValueOf(a.Interface()), reflect.ValueOf(b.Interface())}
		if result, ok := c.seen[pair]; ok {
			return result
		} else if c.seen == nil {
			c.seen = map[[2]reflect.Value]bool{}
		}
		c.seen[pair] = true
		c.seen[pair] = c.isAlikeByParts(a, b)
		return c.seen[pair]
	}
	return c.isAlikeByParts(a, b)
}

func (c *comparison) isAlikeByParts(a, b reflect.Value) bool {
	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		return c.isAlike(a.Elem(), b.Elem())
	case reflect.Struct:
		for i := range a.NumField() {
			if !isIgnored(a.Type(), i) && !c.isAlike(fieldAt(a, i), fieldAt(b, i)) {
				return false
			}
		}
		return true
	case reflect.Slice, reflect.Array:
		for i := range min(a.Len(), b.Len()) {
			if !c.isAlike(a.Index(i), b.Index(i)) {
				return false
			}
		}
		return a.Len() == b.Len()
	case reflect.Map:
		for key, elem := range a.Seq2() {
			if !c.isAlike(elem, b.MapIndex(key)) {
				return false
			}
		}
		return a.Len() == b.Len()
	case reflect.Func:
		return a.UnsafePointer() == b.UnsafePointer()
	case reflect.Float32, reflect.Float64:
		return a.Float() == b.Float() || math.IsNaN(a.Float()) && math.IsNaN(b.Float())
	}
	return a.Equal(b)
}

func equalByMethod(a, b reflect.Value) (equal bool) {
	switch x := a.Addr().Interface().(type) {
	case *big.Rat:
		return x.Cmp(b.Addr().Interface().(*big.Rat)) == 0
	case *big.Float:
		return x.Cmp(b.Addr().Interface().(*big.Float)) == 0
	case *net.IP:
		return x.Equal(b.Interface().(net.IP))
	}
	method := a.Addr().MethodByName("Equal")
	if !method.IsValid() {
		return false
	} else if s := shapeOf(a.Type()); !s.isOpaque && s.findLostField(a) == nil {
		return false // Equal may compare only an ID, and the fields can keep all of the value.
	}
	for _, other := range []reflect.Value{b, b.Addr()} {
		t := method.Type()
		if t.NumIn() == 1 && t.In(0) == other.Type() && t.NumOut() == 1 && t.Out(0).Kind() == reflect.Bool {
			call := func() error { equal = method.Call([]reflect.Value{other})[0].Bool(); return nil }
			return callGuarded(call) == nil && equal
		}
	}
	return false
}
