package main

import (
	"fmt"
	"reflect"
	"time"
)

// failed is a failed check; its text is the verdict. The scenario's goroutine panics with it. Callbacks of the
// client therefore only collect results and leave the checks to the scenario.
type failed string

func (f failed) Error() string { return string(f) }

func fail(format string, values ...any) {
	panic(failed(fmt.Sprintf(format, values...)))
}

func must(what string, err error) {
	if err != nil {
		fail("%s: %v", what, err)
	}
}

func that(holds bool, format string, values ...any) {
	if !holds {
		fail(format, values...)
	}
}

func equal[T any](what string, expected, found T) {
	if !reflect.DeepEqual(expected, found) {
		fail("%s: expected <%v>, found <%v>", what, expected, found)
	}
}

// leastLimit is the shortest time limit. A busy machine takes many times longer than usual, and a wait that ends costs
// nothing.
const leastLimit = 3 * time.Minute

// await polls a condition until it holds, for at least three minutes. The verdict of a failure contains the value of
// state.
func (r *run) await(what string, limit time.Duration, condition func() bool, state func() any) {
	r.setWaiting(what)
	if limit < leastLimit {
		limit = leastLimit
	}
	end := time.Now().Add(limit)
	for !condition() {
		if time.Now().After(end) {
			fail("%s: not within %v; reached %v", what, limit, state())
		}
		time.Sleep(5 * time.Millisecond)
	}
	r.setWaiting("nothing")
}
