// Package apiserver runs the tests that Kubernetes exports for its storage, on its store for etcd.
//
// Each argument of the test program is an unused key space: its endpoints, with commas between them. The nodes must
// send progress notices about once a second.
package apiserver

import (
	"context"
	"path"
	"reflect"
	goruntime "runtime"
	"testing"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	support "k8s.io/apiserver/pkg/storage/feature"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/apiserver/pkg/util/feature"
	gates "k8s.io/component-base/featuregate/testing"
)

// onStore has the tests that run on the store itself.
var onStore = []any{
	suite.RunOptionalTestProgressNotify,
	suite.RunSendInitialEventsBackwardCompatibility,
	suite.RunTestClusterScopedWatch,
	suite.RunTestCompactRevision,
	suite.RunTestConditionalDelete,
	suite.RunTestConsistentList,
	suite.RunTestCreate,
	suite.RunTestCreateWithKeyExist,
	suite.RunTestCreateWithTTL,
	suite.RunTestDelayedWatchDelivery,
	suite.RunTestDeleteTriggerWatch,
	suite.RunTestDeleteWithConflict,
	suite.RunTestDeleteWithSuggestion,
	suite.RunTestDeleteWithSuggestionAndConflict,
	suite.RunTestDeleteWithSuggestionOfDeletedObject,
	suite.RunTestGet,
	suite.RunTestGetListNonRecursive,
	suite.RunTestGetListRecursivePrefix,
	suite.RunTestGuaranteedUpdate,
	suite.RunTestGuaranteedUpdateChecksStoredData,
	suite.RunTestGuaranteedUpdateWithConflict,
	suite.RunTestGuaranteedUpdateWithSuggestionAndConflict,
	suite.RunTestGuaranteedUpdateWithTTL,
	suite.RunTestKeySchema,
	suite.RunTestList,
	suite.RunTestListContinuation,
	suite.RunTestListContinuationWithFilter,
	suite.RunTestListInconsistentContinuation,
	suite.RunTestListPaginationRareObject,
	suite.RunTestListPaging,
	suite.RunTestListResourceVersionMatch,
	suite.RunTestNamespaceScopedList,
	suite.RunTestNamespaceScopedWatch,
	suite.RunTestPreconditionalDeleteWithOnlySuggestionPass,
	suite.RunTestPreconditionalDeleteWithSuggestion,
	suite.RunTestStats,
	suite.RunTestTransformationFailure,
	suite.RunTestUnconditionalDelete,
	suite.RunTestValidateDeletionWithOnlySuggestionValid,
	suite.RunTestValidateDeletionWithSuggestion,
	suite.RunTestWatch,
	suite.RunTestWatchContextCancel,
	suite.RunTestWatchDeleteEventObjectHaveLatestRV,
	suite.RunTestWatchDispatchBookmarkEvents,
	suite.RunTestWatchError,
	suite.RunTestWatchFromNonZero,
	suite.RunTestWatchFromZero,
	suite.RunTestWatchInitializationSignal,
	suite.RunTestWatchWithUnsafeDelete,
	suite.RunTestWatcherTimeout,
	suite.RunWatchErrorIsBlockingFurtherEvents,
	suite.RunWatchListMatchSingle,
	suite.RunWatchSemanticInitialEventsExtended,
	suite.RunWatchSemantics,
}

// onCache has the tests that run on the API server's cache before the store. The first needs bookmarks, which only
// the cache sends. In the others, the cache depends on the progress that the nodes report.
var onCache = []any{
	suite.RunTestOptionalWatchBookmarksWithCorrectResourceVersion,
	suite.RunTestConsistentList,
	suite.RunTestGetListNonRecursive,
	suite.RunTestWatchDispatchBookmarkEvents,
}

func TestStore(t *testing.T) {
	for _, test := range onStore {
		t.Run(nameOf(test), func(t *testing.T) {
			s := newSpace(t)
			call(t, test, s, s.Interface)
		})
	}
}

func TestCache(t *testing.T) {
	for _, test := range onCache {
		t.Run(nameOf(test), func(t *testing.T) {
			s := newSpace(t)
			until(t, "Kubernetes trusts the nodes' version to report progress", func() bool {
				return support.DefaultFeatureSupportChecker.Supports(storage.RequestWatchProgress)
			})
			call(t, test, s, s.cached(t))
		})
	}
}

// nameOf returns the name of a function, without its package.
func nameOf(function any) string {
	return path.Ext(goruntime.FuncForPC(reflect.ValueOf(function).Pointer()).Name())[1:]
}

// call runs a test of the suite with the hooks that its signature asks for. store is that of s, or a cache before it.
func call(t *testing.T, test any, s *space, store storage.Interface) {
	ctx, isCached := t.Context(), store != s.Interface
	switch run := test.(type) {
	case func(context.Context, *testing.T, storage.Interface):
		run(ctx, t, store)
	case func(context.Context, *testing.T, storage.Interface, suite.KeyValidation):
		run(ctx, t, store, s.checkStored)
	case func(context.Context, *testing.T, storage.Interface, suite.CallsValidation):
		run(ctx, t, store, s.checkEffort)
	case func(context.Context, *testing.T, storage.Interface, suite.Compaction):
		run(ctx, t, store, s.compact)
	case func(context.Context, *testing.T, storage.Interface, suite.IncreaseRVFunc):
		run(ctx, t, store, s.advance)
	case func(context.Context, *testing.T, suite.IncreaseRVFunc, storage.Interface):
		run(ctx, t, s.advance, store)
	case func(context.Context, *testing.T, storage.Interface, suite.IncreaseRVFunc, suite.Compaction):
		run(ctx, t, store, s.advance, s.compact)
	case func(context.Context, *testing.T, storage.Interface, suite.Compaction, bool, *suite.KubernetesRecorder):
		run(ctx, t, store, s.compact, isCached, s.recorder)
	case func(context.Context, *testing.T, storage.Interface, bool):
		sendsBookmarks := isCached
		run(ctx, t, store, sendsBookmarks)
	case func(context.Context, *testing.T, storage.Interface, suite.IncreaseRVFunc, bool, bool, bool):
		readsConsistently, keepsSnapshots := true, isCached
		run(ctx, t, store, s.advance, isCached, readsConsistently, keepsSnapshots)
	case func(context.Context, *testing.T, storage.Interface, runtime.Codec, value.Transformer, bool):
		run(ctx, t, store, s.codec, s.envelope, false)
		must(t, store.EnableResourceSizeEstimation(s.keys))
		run(ctx, t, store, s.codec, s.envelope, true)
	case func(context.Context, *testing.T, suite.InterfaceWithPrefixTransformer):
		run(ctx, t, s)
	case func(context.Context, *testing.T, suite.InterfaceWithPrefixTransformer, suite.KeyValidation):
		run(ctx, t, s, s.checkStored)
	case func(context.Context, *testing.T, suite.InterfaceWithCorruptTransformer):
		gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.AllowUnsafeMalformedObjectDeletion, true)
		run(ctx, t, s)
	default:
		t.Fatalf("no case calls a %T; add one", test)
	}
}
