package apiserver

import (
	"context"
	"flag"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/utils/clock"
)

// podsPrefix is where the suite keeps its objects.
const podsPrefix = "/pods/"

var (
	pods       = schema.GroupResource{Resource: "pods"}
	versioner  = storage.APIObjectVersioner{}
	usedSpaces = 0
)

func emptyPod() runtime.Object  { return &example.Pod{} }
func emptyList() runtime.Object { return &example.PodList{} }

// must ends the test if a step has failed.
func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until waits for a condition, as long as the suite waits for its own.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	check := func(context.Context) (bool, error) { return holds(), nil }
	if wait.PollUntilContextTimeout(t.Context(), 20*time.Millisecond, wait.ForeverTestTimeout, true, check) != nil {
		t.Fatalf("waited in vain until %s", what)
	}
}

// pageCounter counts the pages that a store asks for.
type pageCounter struct {
	kubernetes.Interface
	pages atomic.Uint64
}

func (c *pageCounter) List(
	ctx context.Context, prefix string, options kubernetes.ListOptions,
) (kubernetes.ListResponse, error) {
	c.pages.Add(1)
	return c.Interface.List(ctx, prefix, options)
}

// space is Kubernetes' store on one key space. Its methods are the hooks that the suite asks for.
type space struct {
	storage.Interface
	*envelope
	client      *kubernetes.Client
	codec       runtime.Codec
	counter     *pageCounter
	recorder    *suite.KubernetesRecorder
	compactions int64
}

// newSpace opens a key space that no test has used.
func newSpace(t *testing.T) *space {
	if usedSpaces == flag.NArg() {
		t.Fatalf("all %d key spaces are used; pass more of them as arguments", usedSpaces)
	}
	endpoints := strings.Split(flag.Arg(usedSpaces), ",")
	usedSpaces++
	client, err := kubernetes.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	// Some tests wait only 150 ms for an event, which leaves no time to connect.
	_, err = client.KV.Get(t.Context(), podsPrefix)
	must(t, err)

	kinds := runtime.NewScheme()
	metav1.AddToGroupVersion(kinds, metav1.SchemeGroupVersion)
	must(t, example.AddToScheme(kinds))
	must(t, examplev1.AddToScheme(kinds))
	s := &space{
		envelope: newEnvelope(),
		client:   client,
		codec:    serializer.NewCodecFactory(kinds).LegacyCodec(examplev1.SchemeGroupVersion),
		counter:  &pageCounter{Interface: client.Kubernetes},
	}
	s.recorder = suite.NewKubernetesRecorder(s.counter)
	client.Kubernetes = s.recorder

	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil) // It only follows compactions.
	t.Cleanup(compactor.Stop)
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1 // Objects outlive their time by this much, and tests wait for their end.
	store, err := etcd3.New(
		client, compactor, s.codec, emptyPod, emptyList, "", podsPrefix, pods, s.envelope, leases,
		etcd3.NewDefaultDecoder(s.codec, versioner), versioner,
	)
	must(t, err)
	t.Cleanup(store.Close)
	s.Interface = store
	return s
}

// cached puts the API server's cache before the store.
func (s *space) cached(t *testing.T) storage.Interface {
	cache, err := cacher.NewCacherFromConfig(cacher.Config{
		Storage: s.Interface, Versioner: versioner, Codec: s.codec, Clock: clock.RealClock{},
		GroupResource: pods, ResourcePrefix: podsPrefix, NewFunc: emptyPod, NewListFunc: emptyList,
		EventsHistoryWindow: cacher.DefaultEventFreshDuration,
		GetAttrsFunc:        storage.DefaultNamespaceScopedAttr,
		KeyFunc: func(pod runtime.Object) (string, error) {
			return storage.NamespaceKeyFunc(podsPrefix, pod)
		},
	})
	must(t, err)
	t.Cleanup(cache.Stop)
	until(t, "the cache is filled", cache.Ready)
	front := cacher.NewCacheDelegator(cache, s.Interface)
	t.Cleanup(front.Stop)
	return unhurried{front}
}

// unhurried lets a creation finish after its caller's deadline. The test of bookmarks creates 100 objects during a
// watch of 3 s. It checks the order of events, and would also fail if a busy computer were still creating one.
type unhurried struct{ storage.Interface }

func (u unhurried) Create(ctx context.Context, key string, object, out runtime.Object, seconds uint64) error {
	return u.Interface.Create(context.WithoutCancel(ctx), key, object, out, seconds)
}

// advance makes a revision that changes no object, and returns it.
func (s *space) advance(ctx context.Context, t *testing.T) int64 {
	answer, err := s.client.KV.Put(ctx, "/elsewhere", "")
	must(t, err)
	return answer.Header.Revision
}

// compact compacts as an API server does, and waits until the store has heard of it.
func (s *space) compact(ctx context.Context, t *testing.T, version string) {
	revision, err := strconv.ParseInt(version, 10, 64)
	must(t, err)
	s.compactions, _, _, err = etcd3.Compact(ctx, s.client.Client, s.compactions, revision)
	must(t, err)
	until(t, "the store knows of the compaction", func() bool { return s.CompactRevision() == revision })
}

// keys lists the keys of all objects.
func (s *space) keys(ctx context.Context) ([]string, error) {
	answer, err := s.client.KV.Get(ctx, podsPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	found := []string{}
	for _, entry := range answer.Kvs {
		found = append(found, string(entry.Key))
	}
	return found, nil
}

// checkStored checks that a key holds a pod, without the fields that the store fills in when it reads.
func (s *space) checkStored(ctx context.Context, t *testing.T, key string) {
	answer, err := s.client.Kubernetes.Get(ctx, key, kubernetes.GetOptions{})
	must(t, err)
	if answer.KV == nil {
		t.Fatalf("%s is missing", key)
	}
	content, isMarked := strings.CutPrefix(string(answer.KV.Value), mark)
	pod := &example.Pod{}
	must(t, runtime.DecodeInto(s.codec, []byte(content), pod))
	if !isMarked || pod.ResourceVersion != "" || pod.SelfLink != "" {
		t.Errorf("%s holds %s", key, answer.KV.Value)
	}
}

// checkEffort checks how many objects and pages the last list has read. The store doubles the size of its pages
// until it has enough objects. A size of 0 is no limit.
func (s *space) checkEffort(t *testing.T, size, objects uint64) {
	pages := uint64(1)
	for covered := size; size > 0 && covered < objects; pages++ {
		size *= 2
		covered += size
	}
	readObjects, readPages := s.usual.GetReadsAndReset(), s.counter.pages.Swap(0)
	if readObjects != objects || readPages != pages {
		t.Errorf("the list read %d objects in %d pages instead of %d in %d", readObjects, readPages, objects, pages)
	}
}
