// An elector on controller-runtime's manager, optionally with a controller for ConfigMaps.
package main

import (
	"context"
	"flag"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"leaderlease.dev/electors/candidate"
)

const reconciledBy = "reconciled-by"

func main() {
	watched := flag.String("reconcile", "", "annotate the ConfigMaps of this namespace with "+reconciledBy)
	warm := flag.Bool("warm", false, "run the controller's informer before the election (EnableWarmup)")
	written := flag.String("write", "", "once elected, create ConfigMaps in this namespace until the process exits")
	linger := flag.Duration("linger", 0, "the time from the manager's end to the exit")
	c := candidate.FromFlags()
	ctrl.SetLogger(klog.Background())

	options := ctrl.Options{
		LeaderElection:                true,
		LeaderElectionNamespace:       c.Namespace,
		LeaderElectionID:              c.Name,
		LeaderElectionReleaseOnCancel: true,
		LeaseDuration:                 &c.LeaseDuration,
		RenewDeadline:                 &c.RenewDeadline,
		RetryPeriod:                   &c.RetryPeriod,
		Metrics:                       server.Options{BindAddress: "0"},
		Cache:                         cache.Options{DefaultNamespaces: map[string]cache.Config{*watched: {}}},
	}
	// The manager's own lock has a random identity. Only a lock that the program makes can have another.
	flag.Visit(func(given *flag.Flag) {
		if given.Name == "identity" {
			lock, err := resourcelock.NewFromKubeconfig(resourcelock.LeasesResourceLock, c.Namespace, c.Name,
				resourcelock.ResourceLockConfig{Identity: c.Identity}, c.Config, c.RenewDeadline)
			candidate.Check(err)
			options.LeaderElectionResourceLockInterface = lock
		}
	})
	mgr, err := ctrl.NewManager(c.Config, options)
	candidate.Check(err)
	candidate.Check(mgr.Add(manager.RunnableFunc(func(ctx context.Context) error {
		c.Log("started", "")
		if *written != "" {
			go createConfigMaps(mgr.GetClient(), *written)
		}
		<-ctx.Done()
		c.Log("stopped", "")
		return nil
	})))
	if *watched != "" {
		candidate.Check(annotateConfigMaps(mgr, c, *warm))
	}
	c.Log("campaigning", "")
	err = mgr.Start(ctrl.SetupSignalHandler())
	c.Log("stopped", "") // a manager that has lost the election returns without waiting for its runnables
	time.Sleep(*linger)
	candidate.Check(err)
}

// createConfigMaps is work that ignores the end of its context.
func createConfigMaps(writer client.Client, namespace string) {
	for range time.Tick(200 * time.Millisecond) {
		var object corev1.ConfigMap
		object.Namespace, object.GenerateName = namespace, "work-"
		if err := writer.Create(context.Background(), &object); err != nil {
			klog.Error(err)
		}
	}
}

func annotateConfigMaps(mgr manager.Manager, c *candidate.Candidate, warm bool) error {
	seen := predicate.NewPredicateFuncs(func(object client.Object) bool {
		c.Log("seen", object.GetName())
		return true
	})
	annotate := func(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
		var object corev1.ConfigMap
		err := mgr.GetClient().Get(ctx, request.NamespacedName, &object)
		if err != nil || object.Annotations[reconciledBy] != "" {
			return reconcile.Result{}, client.IgnoreNotFound(err)
		}
		object.Annotations = map[string]string{reconciledBy: c.Identity}
		if err = mgr.GetClient().Update(ctx, &object); err == nil {
			c.Log("reconciled", object.Name)
		}
		return reconcile.Result{}, err
	}
	return ctrl.NewControllerManagedBy(mgr).
		For(&corev1.ConfigMap{}).
		WithEventFilter(seen).
		WithOptions(controller.Options{EnableWarmup: new(warm)}).
		Complete(reconcile.Func(annotate))
}
