// Runs the steps of scenarios.txt against the Go module; see test_scenarios.py.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"sort"
	"strings"
	"testing"
	"time"

	"heliograph"
)

type step struct {
	On, Call string
	Args     []any
	Options  map[string]any
}

// test turns a failure into a panic, which run reports.
type test struct{ testing.TB }
type failure string

func (test) Helper()           {}
func (test) Cleanup(func())    {}
func (test) Fatal(args ...any) { panic(failure(fmt.Sprint(args...))) }

var started struct {
	Cluster *heliograph.Cluster
	Pair    *heliograph.MirroredPair
}

// Reflection cannot find functions by their names.
var functions = map[string]any{
	"client_id":        heliograph.WithClientID,
	"count":            heliograph.WithCount,
	"delay_ms":         heliograph.WithDelay,
	"dial":             heliograph.WithDial,
	"group":            heliograph.WithGroup,
	"hits":             heliograph.WithHits,
	"name":             heliograph.WithName,
	"node":             heliograph.WithNode,
	"one_way":          heliograph.WithOneWay,
	"partition":        heliograph.WithPartition,
	"reset":            heliograph.WithReset,
	"share":            heliograph.WithShare,
	"timeout_ms":       heliograph.WithTimeout,
	"topic":            heliograph.WithTopic,
	"transactional_id": heliograph.WithTransactionalID,

	"effect close":         heliograph.CloseConnection,
	"effect delay_ms":      heliograph.Delay,
	"effect error":         heliograph.ErrorCode,
	"effect lose_response": heliograph.LoseResponse,
}

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var s step
		check(input.Decode(&s))
		check(json.NewEncoder(os.Stdout).Encode(run(s)))
	}
}

func run(s step) (response map[string]any) {
	defer func() {
		cause := recover()
		if message, ok := cause.(failure); ok {
			response = map[string]any{"error": message}
		} else if cause != nil {
			panic(cause)
		}
	}()
	return map[string]any{"result": execute(s)}
}

func execute(s step) any {
	switch {
	case s.On == "new" && s.Call == "cluster":
		started.Cluster = heliograph.Start(test{}, clusterOptions(s.Options))
		return nil
	case s.On == "new":
		started.Pair = heliograph.StartPair(test{}, clusterOptions(s.Options))
		return nil
	case s.Options["drain"] == true:
		return started.Pair.FailOverAfterDrain(test{})
	case s.Options["input"] != nil:
		s = step{s.On, "run_with_input", append([]any{s.Options["input"]}, s.Args...), nil}
	}
	found := reflect.ValueOf(&started)
	for _, name := range strings.Split(s.On+"."+s.Call, ".") {
		found = member(found, name)
	}
	if found.Kind() != reflect.Func {
		return found.Interface()
	}
	if stop, ok := found.Interface().(func() error); ok {
		check(stop())
		return nil
	}
	args := append([]any{test{}}, s.Args...)
	for name, value := range s.Options {
		args = append(args, construct(name, value))
	}
	return call(found, args...)
}

func member(of reflect.Value, name string) reflect.Value {
	matches := func(goName string) bool {
		return strings.EqualFold(goName, strings.ReplaceAll(name, "_", ""))
	}
	for i := 0; i < of.NumMethod(); i++ {
		if matches(of.Type().Method(i).Name) {
			return of.Method(i)
		}
	}
	field := of.Elem().FieldByNameFunc(matches)
	if !field.IsValid() {
		panic("the module lacks " + name)
	}
	return field
}

func call(function reflect.Value, args ...any) any {
	signature, values := function.Type(), []reflect.Value{}
	for i, arg := range args {
		wanted := signature.In(min(i, signature.NumIn()-1))
		if wanted.Kind() == reflect.Slice {
			wanted = wanted.Elem()
		}
		values = append(values, reflect.ValueOf(translate(arg, wanted)).Convert(wanted))
	}
	if results := function.Call(values); len(results) > 0 {
		return results[0].Interface()
	}
	return nil
}

func translate(arg any, wanted reflect.Type) any {
	switch reflect.Zero(wanted).Interface().(type) {
	case time.Duration:
		return time.Duration(arg.(float64)) * time.Millisecond
	case heliograph.Target:
		if id, ok := arg.(float64); ok {
			return heliograph.ID(int(id))
		}
	case heliograph.Effect:
		if name, ok := arg.(string); ok {
			return construct("effect "+name, true)
		}
		for name, value := range arg.(map[string]any) {
			return construct("effect "+name, value)
		}
	}
	return arg
}

// construct makes an option or an effect. A flag takes no argument.
func construct(name string, value any) any {
	function, ok := functions[name]
	if !ok {
		panic("the runner lacks " + name)
	}
	if value == true {
		return call(reflect.ValueOf(function))
	}
	return call(reflect.ValueOf(function), value)
}

func clusterOptions(given map[string]any) (options heliograph.Options) {
	passwords, _ := given["users"].(map[string]any)
	var users []heliograph.User
	for name, password := range passwords {
		users = append(users, heliograph.User{Name: name, Password: password.(string)})
	}
	sort.Slice(users, func(a, b int) bool { return users[a].Name < users[b].Name })
	given["users"] = users
	for name, value := range given {
		text, err := json.Marshal(value)
		check(err)
		check(json.Unmarshal(text, member(reflect.ValueOf(&options), name).Addr().Interface()))
	}
	return options
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
