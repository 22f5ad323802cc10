// Starts a cluster, writes this many records, and prints how many it reads back.
package main

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	"heliograph"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	count, err := strconv.Atoi(os.Args[1])
	must(err)
	cluster, err := heliograph.NewCluster(heliograph.Options{Topics: map[string]int{"orders": 1}})
	must(err)
	t := new(testing.T)
	cluster.Produce(t, "orders", slices.Repeat(heliograph.Values("one book"), count))
	fmt.Println(len(cluster.Consume(t, "orders")))
	must(cluster.Stop())
}
