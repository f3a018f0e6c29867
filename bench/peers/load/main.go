// Command load generates the load of `leaderlease bench` for other lock services:
//
//	load SYSTEM KIND '{"endpoints": [...], ...}'
//
// Kinds, arguments and output are those of ../sdk.py, so the same scenarios steer both.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"log"
	"os"
	"time"
)

// A client is one connection to a lock service.
type client interface {
	// acquire waits for a lock, and keeps it alive until it is released.
	acquire(ctx context.Context, name string) (release operation, err error)
	// hold takes leases that only the returned operation renews.
	hold(ctx context.Context, names []string) (renew operation, err error)
}

type operation func(context.Context) error

// A connector returns a client whose locks expire after the duration. It uses TLS unless secure is nil.
type connector func(endpoints []string, duration time.Duration, secure *tls.Config) (client, error)

var systems = map[string]connector{
	"etcd": connectEtcd, "client-go": connectKubernetes, "ZooKeeper": connectZooKeeper, "Redis": connectRedis,
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 4 || systems[os.Args[1]] == nil || kinds[os.Args[2]] == nil {
		log.Fatalf("got %q; usage: load etcd|client-go|ZooKeeper|Redis KIND JSON", os.Args[1:])
	}
	w := work{system: os.Args[1]}
	check(json.Unmarshal([]byte(os.Args[3]), &w))
	if w.CA != "" {
		w.secure = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
		w.secure.RootCAs.AppendCertsFromPEM(must(os.ReadFile(w.CA)))
	}
	check(json.NewEncoder(os.Stdout).Encode(kinds[os.Args[2]](context.Background(), w)))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
