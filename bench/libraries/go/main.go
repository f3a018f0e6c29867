// The program of bench/libraries for Go.
package main

import (
	"context"
	"encoding/json/v2"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"leaderlease.dev/leaderlease"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func post(path, body string) string {
	response, err := http.Post(os.Getenv("LEADERLEASE_URL")+path, "application/json", strings.NewReader(body))
	must(err)
	defer response.Body.Close()
	var answer struct {
		ID string `json:"id"`
	}
	must(json.UnmarshalRead(response.Body, &answer))
	return answer.ID
}

func work(ctx context.Context, _ *leaderlease.Lease) error {
	fmt.Println("start")
	<-ctx.Done()
	return nil
}

func main() {
	ctx, use, name := context.Background(), os.Args[1], os.Args[2]
	switch use {
	case "leader":
		must(leaderlease.WhileLeader(ctx, work))
	case "shards":
		must(leaderlease.EachShard(ctx, name, work))
	default:
		count, err := strconv.Atoi(os.Args[3])
		must(err)
		for range count {
			began := time.Now()
			must(leaderlease.WithLock(ctx, name, func(context.Context, *leaderlease.Lease) error { return nil }))
			between := time.Now()
			post("/v1/locks/"+post("/v1/locks", fmt.Sprintf(`{"name": %q}`, name))+"/release", "")
			fmt.Println(between.Sub(began).Seconds()*1000, time.Since(between).Seconds()*1000)
		}
	}
}
