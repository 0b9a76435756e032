// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Map;

/**
 * The numbers of the session's fields, and the codecs of other messages.
 */
final class Wire {
    static final int TARGET = 1;
    static final int STEPS = 2;
    static final int RESULT = 1;
    static final int CONSUME_FROM = 3;
    static final int TASK_VALUE = 7;
    static final int GRANT_HELD = 1;
    static final int GRANT_UNTIL = 2;
    static final int ENTRY_INDEX = 1;
    static final int ENTRY_REVISION = 3;
    static final int INFO_FIRST = 1;
    static final int INFO_NEXT = 2;
    static final int INFO_READ = 2;
    static final int DISTANCE_START = 2;
    static final int DISTANCE_END = 3;
    static final int HELD_TARGET_SESSION = 1;
    static final int HELD_TARGET_HELD = 2;
    static final int ERROR_KIND = 1;
    static final int ERROR_MESSAGE = 2;
    static final int ERROR_RETRY = 3;
    static final int ERROR_INDEX = 4;
    static final int ERROR_CAUSE = 5;
    static final int CALL_ID = 1;
    static final int CALL_METHOD = 2;
    static final int CALL_REQUEST = 3;
    static final int RESULT_ID = 1;
    static final int RESULT_RESPONSE = 2;
    static final int RESULT_ERROR = 3;
    static final int RESULT_REPEAT = 4;
    static final int CLAIM_HELD = 1;
    static final int CLAIM_TICKET = 2;
    static final int CLAIM_IS_RECEIVING = 3;
    static final int OPEN_REQUEST_CLOCK = 1;
    static final int OPEN_REQUEST_HELD = 2;
    static final int OPEN_REQUEST_CLOSE = 3;
    static final int OPEN_REQUEST_TIMEOUT = 4;
    static final int OPEN_REQUEST_NAMESPACE = 5;
    static final int OPEN_REQUEST_NAME = 6;
    static final int OPEN_REQUEST_SECRET = 7;
    static final int OPEN_REQUEST_GENERATION = 8;
    static final int OPEN_REQUEST_CLAIMS = 9;
    static final int OPEN_REQUEST_HAS_MORE_CLAIMS = 10;
    static final int OPEN_REQUEST_WANTS_TO_LEAVE = 11;
    static final int OPEN_REQUEST_CLUSTER = 12;
    static final int OPEN_RESPONSE_SESSION = 1;
    static final int OPEN_RESPONSE_CLOCK = 2;
    static final int OPEN_RESPONSE_UNTIL = 3;
    static final int OPEN_RESPONSE_HELD = 4;
    static final int OPEN_RESPONSE_HELD_UNTIL = 5;
    static final int OPEN_RESPONSE_STATE = 6;
    static final int OPEN_RESPONSE_OUTAGE = 7;
    static final int OPEN_RESPONSE_API_VERSION = 8;
    static final int OPEN_RESPONSE_IS_MOVABLE = 9;
    static final int OPEN_RESPONSE_IS_LEAVING = 10;
    static final int OPEN_RESPONSE_TROUBLE = 11;
    static final int OPEN_RESPONSE_CLUSTER = 12;
    static final int BATCH_REQUEST_SESSION = 1;
    static final int BATCH_REQUEST_CALLS = 2;
    static final int BATCH_RESPONSE_RESULTS = 1;

    static final int API_VERSION_MIN = 4;

    static final String LOG_INFO = "/quorate.v1.LogService/Info";

    static final String LOG_POSITION = "/quorate.v1.LogService/Position";

    static final String LOG_DISTANCE = "/quorate.v1.LogService/Distance";

    static QuorateException error(String kind, String message, Retry retry) {
        return switch (kind) {
            case "BadPosition" -> new BadPositionException(message, retry);
            case "BrokenBarrier" -> new BrokenBarrierException(message, retry);
            case "CallMismatch" -> new CallMismatchException(message, retry);
            case "ClientClosed" -> new ClientClosedException(message, retry);
            case "ClusterMismatch" -> new ClusterMismatchException(message, retry);
            case "CommandRefused" -> new CommandRefusedException(message, retry);
            case "Compacted" -> new CompactedException(message, retry);
            case "ConfigMismatch" -> new ConfigMismatchException(message, retry);
            case "Deleted" -> new DeletedException(message, retry);
            case "Deposed" -> new DeposedException(message, retry);
            case "DiskFull" -> new DiskFullException(message, retry);
            case "EntriesMissed" -> new EntriesMissedException(message, retry);
            case "HasChildren" -> new HasChildrenException(message, retry);
            case "MembershipEnded" -> new MembershipEndedException(message, retry);
            case "NoParent" -> new NoParentException(message, retry);
            case "NotApplied" -> new NotAppliedException(message, retry);
            case "OutcomeUnknown" -> new OutcomeUnknownException(message, retry);
            case "OverflowRefused" -> new OverflowRefusedException(message, retry);
            case "Overloaded" -> new OverloadedException(message, retry);
            case "PermissionDenied" -> new PermissionDeniedException(message, retry);
            case "ProtocolError" -> new ProtocolException(message, retry);
            case "QueueFull" -> new QueueFullException(message, retry);
            case "QuotaExceeded" -> new QuotaExceededException(message, retry);
            case "SessionClosing" -> new SessionClosingException(message, retry);
            case "SessionLost" -> new SessionLostException(message, retry);
            case "TaskFailed" -> new TaskFailedException(message, retry);
            case "TooFewPermits" -> new TooFewPermitsException(message, retry);
            case "TooLarge" -> new TooLargeException(message, retry);
            case "TypeMismatch" -> new TypeMismatchException(message, retry);
            case "Unavailable" -> new UnavailableException(message, retry);
            case "Unreadable" -> new UnreadableException(message, retry);
            case "UpgradeNeeded" -> new UpgradeNeededException(message, retry);
            case "WatchOverflow" -> new WatchOverflowException(message, retry);
            case "InvalidArgument" -> new InvalidArgumentException(message, retry);
            case "NotFound" -> new NotFoundException(message, retry);
            case "Cancelled" -> new CancelledException(message, retry);
            case "Failed" -> new FailedException(message, retry);
            case "Unauthenticated" -> new UnauthenticatedException(message, retry);
            case "TimedOut" -> new TimedOutException(message, retry);
            default -> new QuorateException(kind, message, retry);
        };
    }

    static void putTransactOptions(Request request) {
        request.option(3, Codec.BOOL, "acrossGroups");
    }

    static Codec<ReadLevel> ofReadLevel() {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Codec.BOOL, it.linearizable())
                .putPresent(2, Codec.BOOL, it.sequential())
                .putPresent(3, Codec.STR, it.causal())
                .putPresent(4, Codec.SECONDS, it.stale()),
            in -> new ReadLevel(
                in.optional(1, Codec.BOOL),
                in.optional(2, Codec.BOOL),
                in.optional(3, Codec.STR),
                in.optional(4, Codec.SECONDS)));
    }

    static Codec<IdRange> ofIdRange() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.start())
                .put(2, Codec.INT, it.stop()),
            in -> new IdRange(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT)));
    }

    static Codec<Map.Entry<String, Long>> ofStrIntPair() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.getKey())
                .put(2, Codec.INT, it.getValue()),
            in -> Codec.pair(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT)));
    }

    static Codec<HeldLocks> ofHeldLocks() {
        return Codec.message(
            null,
            in -> new HeldLocks(in));
    }

    static Codec<Listing> ofListing() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.name())
                .put(2, Codec.STR, it.type())
                .put(3, Codec.INT, it.created())
                .put(4, Codec.INT, it.partitions()),
            in -> new Listing(
                in.one(1, Codec.STR),
                in.one(2, Codec.STR),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT)));
    }

    static Codec<Namespace> ofNamespace() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.name())
                .put(2, Codec.INT, it.primitives()),
            in -> new Namespace(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT)));
    }

    static <V> Codec<Entry<V>> ofEntry(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, v, it.value())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.created())
                .putPresent(4, Codec.INT, it.expires())
                .putPresent(5, Codec.INT, it.session()),
            in -> new Entry<V>(
                in.one(1, v),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.INT),
                in.optional(5, Codec.INT)));
    }

    static Codec<Added> ofAdded() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BOOL, it.isNew())
                .put(2, Codec.INT, it.count()),
            in -> new Added(
                in.one(1, Codec.BOOL),
                in.one(2, Codec.INT)));
    }

    static <K, V> Codec<Map.Entry<K, V>> ofKeyValuePair(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.getKey())
                .put(2, v, it.getValue()),
            in -> Codec.pair(
                in.one(1, k),
                in.one(2, v)));
    }

    static <K> Codec<Map.Entry<K, Long>> ofKeyIntPair(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.getKey())
                .put(2, Codec.INT, it.getValue()),
            in -> Codec.pair(
                in.one(1, k),
                in.one(2, Codec.INT)));
    }

    static <K, V> Codec<Map.Entry<K, Entry<V>>> ofKeyEntryPair(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.getKey())
                .putPresent(2, Wire.ofEntry(v), it.getValue()),
            in -> Codec.pair(
                in.one(1, k),
                in.optional(2, Wire.ofEntry(v))));
    }

    static Codec<Holder> ofHolder() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.session())
                .put(2, Codec.INT, it.token()),
            in -> new Holder(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT)));
    }

    static Codec<KeyGrant> ofKeyGrant() {
        return Codec.message(
            null,
            in -> new KeyGrant(in));
    }

    static <K, V> Codec<MapEvent<K, V>> ofMapEvent(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new MapEvent<K, V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static Codec<Grant> ofGrant() {
        return Codec.message(
            null,
            in -> new Grant(in));
    }

    static <V> Codec<ValueEvent<V>> ofValueEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, v, it.value())
                .putPresent(5, v, it.previous()),
            in -> new ValueEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, v),
                in.optional(5, v)));
    }

    static <K> Codec<SetEvent<K>> ofSetEvent(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key()),
            in -> new SetEvent<K>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k)));
    }

    static <V> Codec<QueueEvent<V>> ofQueueEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Codec.INT, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new QueueEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.INT),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static Codec<Term> ofTerm() {
        return Codec.message(
            null,
            in -> new Term(in));
    }

    static <V> Codec<Leadership<V>> ofLeadership(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Wire.ofCandidate(v), it.leader())
                .put(2, Codec.INT, it.term())
                .putAll(3, Wire.ofCandidate(v), it.candidates()),
            in -> new Leadership<V>(
                in.optional(1, Wire.ofCandidate(v)),
                in.one(2, Codec.INT),
                in.list(3, Wire.ofCandidate(v))));
    }

    static <V> Codec<Candidate<V>> ofCandidate(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.id())
                .put(2, Codec.INT, it.session())
                .put(3, v, it.data()),
            in -> new Candidate<V>(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.one(3, v)));
    }

    static <V> Codec<ElectionEvent<V>> ofElectionEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Wire.ofLeadership(v), it.value())
                .putPresent(5, Wire.ofLeadership(v), it.previous()),
            in -> new ElectionEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Wire.ofLeadership(v)),
                in.optional(5, Wire.ofLeadership(v))));
    }

    static <V> Codec<ListEvent<V>> ofListEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Codec.INT, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new ListEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.INT),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static <V> Codec<Task<V>> ofTask(Codec<V> v) {
        return Codec.message(
            null,
            in -> new Task<V>(in, v));
    }

    static Codec<WorkLimits> ofWorkLimits() {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Codec.INT, it.rate())
                .putPresent(2, Codec.SECONDS, it.per())
                .putPresent(3, Codec.INT, it.burst())
                .putPresent(4, Codec.INT, it.running()),
            in -> new WorkLimits(
                in.optional(1, Codec.INT),
                in.optional(2, Codec.SECONDS),
                in.optional(3, Codec.INT),
                in.optional(4, Codec.INT)));
    }

    static Codec<LaneStats> ofLaneStats() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.name())
                .put(2, Codec.INT, it.ready())
                .put(3, Codec.INT, it.delayed())
                .put(4, Codec.INT, it.blocked())
                .put(5, Codec.INT, it.assigned()),
            in -> new LaneStats(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.INT)));
    }

    static <V> Codec<TaskInfo<V>> ofTaskInfo(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.id())
                .put(2, v, it.value())
                .put(3, Codec.INT, it.priority())
                .put(4, Codec.INT, it.attempts())
                .put(5, Codec.STR, it.state())
                .put(6, Codec.INT, it.session())
                .put(7, Codec.STR, it.reason())
                .put(8, Codec.STR, it.error())
                .put(9, Codec.STR, it.lane())
                .put(10, Codec.STR, it.sequence()),
            in -> new TaskInfo<V>(
                in.one(1, Codec.INT),
                in.one(2, v),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.STR),
                in.one(6, Codec.INT),
                in.one(7, Codec.STR),
                in.one(8, Codec.STR),
                in.one(9, Codec.STR),
                in.one(10, Codec.STR)));
    }

    static Codec<WorkStats> ofWorkStats() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.ready())
                .put(2, Codec.INT, it.delayed())
                .put(3, Codec.INT, it.assigned())
                .put(4, Codec.INT, it.dead())
                .put(5, Codec.INT, it.waiting())
                .put(6, Codec.INT, it.submitted())
                .put(7, Codec.INT, it.completed())
                .put(8, Codec.INT, it.blocked())
                .put(9, Codec.BOOL, it.paused()),
            in -> new WorkStats(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.INT),
                in.one(6, Codec.INT),
                in.one(7, Codec.INT),
                in.one(8, Codec.INT),
                in.one(9, Codec.BOOL)));
    }

    static <V> Codec<WorkQueueEvent<V>> ofWorkQueueEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Codec.INT, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new WorkQueueEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.INT),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static Codec<Permit> ofPermit() {
        return Codec.message(
            null,
            in -> new Permit(in));
    }

    static Codec<PermitCounts> ofPermitCounts() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.limit())
                .put(2, Codec.INT, it.available())
                .put(3, Codec.INT, it.waiting()),
            in -> new PermitCounts(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT)));
    }

    static Codec<PermitHolder> ofPermitHolder() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.session())
                .put(2, Codec.INT, it.token())
                .put(3, Codec.INT, it.count()),
            in -> new PermitHolder(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT)));
    }

    static Codec<ReadGrant> ofReadGrant() {
        return Codec.message(
            null,
            in -> new ReadGrant(in));
    }

    static Codec<WriteGrant> ofWriteGrant() {
        return Codec.message(
            null,
            in -> new WriteGrant(in));
    }

    static Codec<ReadWriteHolder> ofReadWriteHolder() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.session())
                .put(2, Codec.INT, it.token())
                .put(3, Codec.BOOL, it.writes()),
            in -> new ReadWriteHolder(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.one(3, Codec.BOOL)));
    }

    static <K> Codec<CounterMapEvent<K>> ofCounterMapEvent(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, Codec.INT, it.value())
                .putPresent(6, Codec.INT, it.previous()),
            in -> new CounterMapEvent<K>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, Codec.INT),
                in.optional(6, Codec.INT)));
    }

    static <K, V> Codec<MultimapEvent<K, V>> ofMultimapEvent(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new MultimapEvent<K, V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static <K, V> Codec<Membership<K, V>> ofMembership(Codec<K> k, Codec<V> v) {
        return Codec.message(
            null,
            in -> new Membership<K, V>(in, k, v));
    }

    static <V> Codec<Message<V>> ofMessage(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.number())
                .put(2, v, it.value()),
            in -> new Message<V>(
                in.one(1, Codec.INT),
                in.one(2, v)));
    }

    static <K, V> Codec<Member<K, V>> ofMember(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.id())
                .put(2, v, it.metadata())
                .put(3, Codec.INT, it.session())
                .put(4, Codec.INT, it.token())
                .put(5, Codec.BOOL, it.isLost()),
            in -> new Member<K, V>(
                in.one(1, k),
                in.one(2, v),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.BOOL)));
    }

    static <K, V> Codec<Reply<K, V>> ofReply(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.id())
                .put(2, v, it.value()),
            in -> new Reply<K, V>(
                in.one(1, k),
                in.one(2, v)));
    }

    static <K, V> Codec<GroupEvent<K, V>> ofGroupEvent(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, Wire.ofMember(k, v), it.value())
                .putPresent(6, Wire.ofMember(k, v), it.previous()),
            in -> new GroupEvent<K, V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, Wire.ofMember(k, v)),
                in.optional(6, Wire.ofMember(k, v))));
    }

    static <K, V> Codec<KeyValuePage<K, V>> ofKeyValuePage(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .putAll(1, Wire.ofKeyValuePair(k, v), it.items())
                .putPresent(2, Codec.STR, it.position()),
            in -> new KeyValuePage<K, V>(
                in.list(1, Wire.ofKeyValuePair(k, v)),
                in.optional(2, Codec.STR)));
    }

    static <K, V> Codec<SortedMapEvent<K, V>> ofSortedMapEvent(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new SortedMapEvent<K, V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static <K> Codec<KeyPage<K>> ofKeyPage(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .putAll(1, k, it.items())
                .putPresent(2, Codec.STR, it.position()),
            in -> new KeyPage<K>(
                in.list(1, k),
                in.optional(2, Codec.STR)));
    }

    static <K> Codec<SortedSetEvent<K>> ofSortedSetEvent(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key()),
            in -> new SortedSetEvent<K>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k)));
    }

    static Codec<Round> ofRound() {
        return Codec.message(
            null,
            in -> new Round(in));
    }

    static Codec<RateDecision> ofRateDecision() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BOOL, it.allowed())
                .put(2, Codec.INT, it.remaining())
                .put(3, Codec.SECONDS, it.retryAfter()),
            in -> new RateDecision(
                in.one(1, Codec.BOOL),
                in.one(2, Codec.INT),
                in.one(3, Codec.SECONDS)));
    }

    static <V> Codec<LogEntry<V>> ofLogEntry(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.index())
                .put(2, v, it.value())
                .put(3, Codec.INT, it.revision()),
            in -> new LogEntry<V>(
                in.one(1, Codec.INT),
                in.one(2, v),
                in.one(3, Codec.INT)));
    }

    static Codec<LogInfo> ofLogInfo() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.first())
                .put(2, Codec.INT, it.next())
                .put(3, Codec.INT, it.bytes())
                .putPresent(4, Codec.INT, it.maxEntries())
                .putPresent(5, Codec.INT, it.maxBytes())
                .putPresent(6, Codec.SECONDS, it.maxAge()),
            in -> new LogInfo(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.INT),
                in.optional(5, Codec.INT),
                in.optional(6, Codec.SECONDS)));
    }

    static <V> Codec<LogEvent<V>> ofLogEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Codec.INT, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new LogEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.INT),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static <V> Codec<FailedCall<V>> ofFailedCall(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.id())
                .put(2, Codec.STR, it.method())
                .putAll(3, v, it.arguments())
                .put(4, Codec.INT, it.unixMs()),
            in -> new FailedCall<V>(
                in.one(1, Codec.INT),
                in.one(2, Codec.STR),
                in.list(3, v),
                in.one(4, Codec.INT)));
    }

    static <K, V> Codec<MachineEvent<K, V>> ofMachineEvent(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new MachineEvent<K, V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static <V> Codec<Map.Entry<String, V>> ofStrValuePair(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.getKey())
                .put(2, v, it.getValue()),
            in -> Codec.pair(
                in.one(1, Codec.STR),
                in.one(2, v)));
    }

    static <V> Codec<TreeEvent<V>> ofTreeEvent(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Codec.STR, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous()),
            in -> new TreeEvent<V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.STR),
                in.optional(5, v),
                in.optional(6, v)));
    }

    static <V> Codec<KvEntry<V>> ofKvEntry(Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, v, it.value())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.created())
                .put(4, Codec.INT, it.changes())
                .putPresent(5, Codec.INT, it.lease()),
            in -> new KvEntry<V>(
                in.one(1, v),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.optional(5, Codec.INT)));
    }

    static <K, V> Codec<Check<K, V>> ofCheck(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.key())
                .putPresent(2, Codec.BOOL, it.exists())
                .putPresent(3, v, it.value())
                .putPresent(4, Codec.INT, it.revision())
                .putPresent(5, Codec.INT, it.created())
                .putPresent(6, Codec.INT, it.changes())
                .putPresent(7, Codec.INT, it.lease())
                .putPresent(8, Codec.STR, it.relation()),
            in -> new Check<K, V>(
                in.one(1, k),
                in.optional(2, Codec.BOOL),
                in.optional(3, v),
                in.optional(4, Codec.INT),
                in.optional(5, Codec.INT),
                in.optional(6, Codec.INT),
                in.optional(7, Codec.INT),
                in.optional(8, Codec.STR)));
    }

    static <K, V> Codec<KvStep<K, V>> ofKvStep(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Wire.ofPut(k, v), it.put())
                .putPresent(2, Wire.ofRemove(k), it.remove())
                .putPresent(3, Wire.ofGet(k), it.get()),
            in -> new KvStep<K, V>(
                in.optional(1, Wire.ofPut(k, v)),
                in.optional(2, Wire.ofRemove(k)),
                in.optional(3, Wire.ofGet(k))));
    }

    static <K, V> Codec<Put<K, V>> ofPut(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.key())
                .put(2, v, it.value())
                .putPresent(3, Codec.INT, it.lease()),
            in -> new Put<K, V>(
                in.one(1, k),
                in.one(2, v),
                in.optional(3, Codec.INT)));
    }

    static <K> Codec<Remove<K>> ofRemove(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, k, it.key())
                .putPresent(2, k, it.start())
                .putPresent(3, k, it.end())
                .putPresent(4, k, it.prefix()),
            in -> new Remove<K>(
                in.optional(1, k),
                in.optional(2, k),
                in.optional(3, k),
                in.optional(4, k)));
    }

    static <K> Codec<Get<K>> ofGet(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, k, it.key())
                .putPresent(2, k, it.start())
                .putPresent(3, k, it.end())
                .putPresent(4, k, it.prefix())
                .putPresent(5, Codec.INT, it.limit()),
            in -> new Get<K>(
                in.optional(1, k),
                in.optional(2, k),
                in.optional(3, k),
                in.optional(4, k),
                in.optional(5, Codec.INT)));
    }

    static <K, V> Codec<TransactionResult<K, V>> ofTransactionResult(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BOOL, it.held())
                .put(2, Codec.INT, it.revision())
                .putAll(3, Wire.ofKvStepResult(k, v), it.results()),
            in -> new TransactionResult<K, V>(
                in.one(1, Codec.BOOL),
                in.one(2, Codec.INT),
                in.list(3, Wire.ofKvStepResult(k, v))));
    }

    static <K, V> Codec<KvStepResult<K, V>> ofKvStepResult(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Codec.BOOL, it.removed())
                .putPresent(2, Wire.ofKvEntry(v), it.entry())
                .putPresent(3, Wire.ofKvPage(k, v), it.page()),
            in -> new KvStepResult<K, V>(
                in.optional(1, Codec.BOOL),
                in.optional(2, Wire.ofKvEntry(v)),
                in.optional(3, Wire.ofKvPage(k, v))));
    }

    static <K, V> Codec<KvPage<K, V>> ofKvPage(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .putAll(1, Wire.ofKeyKvEntryPair(k, v), it.items())
                .put(2, Codec.BOOL, it.more()),
            in -> new KvPage<K, V>(
                in.list(1, Wire.ofKeyKvEntryPair(k, v)),
                in.one(2, Codec.BOOL)));
    }

    static <K, V> Codec<Map.Entry<K, KvEntry<V>>> ofKeyKvEntryPair(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, k, it.getKey())
                .put(2, Wire.ofKvEntry(v), it.getValue()),
            in -> Codec.pair(
                in.one(1, k),
                in.one(2, Wire.ofKvEntry(v))));
    }

    static <K, V> Codec<KeyKvEntryPage<K, V>> ofKeyKvEntryPage(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .putAll(1, Wire.ofKeyKvEntryPair(k, v), it.items())
                .putPresent(2, Codec.STR, it.position()),
            in -> new KeyKvEntryPage<K, V>(
                in.list(1, Wire.ofKeyKvEntryPair(k, v)),
                in.optional(2, Codec.STR)));
    }

    static Codec<LeaseInfo> ofLeaseInfo() {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Codec.SECONDS, it.ttl())
                .putPresent(2, Codec.SECONDS, it.left()),
            in -> new LeaseInfo(
                in.optional(1, Codec.SECONDS),
                in.optional(2, Codec.SECONDS)));
    }

    static Codec<KvHistory> ofKvHistory() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.oldest())
                .put(2, Codec.INT, it.latest())
                .putPresent(3, Codec.SECONDS, it.seconds()),
            in -> new KvHistory(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT),
                in.optional(3, Codec.SECONDS)));
    }

    static <K> Codec<KeyRange<K>> ofKeyRange(Codec<K> k) {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, k, it.start())
                .putPresent(2, k, it.end()),
            in -> new KeyRange<K>(
                in.optional(1, k),
                in.optional(2, k)));
    }

    static <K, V> Codec<KvEvent<K, V>> ofKvEvent(Codec<K> k, Codec<V> v) {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, k, it.key())
                .putPresent(5, v, it.value())
                .putPresent(6, v, it.previous())
                .putPresent(7, Wire.ofKeyRange(k), it.range()),
            in -> new KvEvent<K, V>(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, k),
                in.optional(5, v),
                in.optional(6, v),
                in.optional(7, Wire.ofKeyRange(k))));
    }

    static Codec<EtcdEntry> ofEtcdEntry() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BYTES, it.key())
                .put(2, Codec.BYTES, it.value())
                .put(3, Codec.INT, it.modRevision())
                .put(4, Codec.INT, it.createRevision())
                .put(5, Codec.INT, it.version())
                .put(6, Codec.INT, it.lease()),
            in -> new EtcdEntry(
                in.one(1, Codec.BYTES),
                in.one(2, Codec.BYTES),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.INT),
                in.one(6, Codec.INT)));
    }

    static Codec<EtcdCheck> ofEtcdCheck() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BYTES, it.key())
                .put(2, Codec.INT, it.target())
                .put(3, Codec.INT, it.relation())
                .put(4, Codec.INT, it.number())
                .put(5, Codec.BYTES, it.value())
                .put(6, Codec.BYTES, it.rangeEnd()),
            in -> new EtcdCheck(
                in.one(1, Codec.BYTES),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.BYTES),
                in.one(6, Codec.BYTES)));
    }

    static Codec<EtcdStep> ofEtcdStep() {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Wire.ofEtcdPut(), it.put())
                .putPresent(2, Wire.ofEtcdDelete(), it.delete())
                .putPresent(3, Wire.ofEtcdRange(), it.range())
                .putPresent(4, Wire.ofEtcdTransaction(), it.transaction()),
            in -> new EtcdStep(
                in.optional(1, Wire.ofEtcdPut()),
                in.optional(2, Wire.ofEtcdDelete()),
                in.optional(3, Wire.ofEtcdRange()),
                in.optional(4, Wire.ofEtcdTransaction())));
    }

    static Codec<EtcdPut> ofEtcdPut() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BYTES, it.key())
                .put(2, Codec.BYTES, it.value())
                .put(3, Codec.INT, it.lease())
                .put(4, Codec.INT, it.flags()),
            in -> new EtcdPut(
                in.one(1, Codec.BYTES),
                in.one(2, Codec.BYTES),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT)));
    }

    static Codec<EtcdDelete> ofEtcdDelete() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BYTES, it.key())
                .put(2, Codec.BYTES, it.rangeEnd())
                .put(3, Codec.INT, it.flags()),
            in -> new EtcdDelete(
                in.one(1, Codec.BYTES),
                in.one(2, Codec.BYTES),
                in.one(3, Codec.INT)));
    }

    static Codec<EtcdRange> ofEtcdRange() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BYTES, it.key())
                .put(2, Codec.BYTES, it.rangeEnd())
                .put(3, Codec.INT, it.revision())
                .put(4, Codec.INT, it.limit())
                .put(5, Codec.INT, it.flags())
                .put(6, Codec.INT, it.minMod())
                .put(7, Codec.INT, it.maxMod())
                .put(8, Codec.INT, it.minCreate())
                .put(9, Codec.INT, it.maxCreate()),
            in -> new EtcdRange(
                in.one(1, Codec.BYTES),
                in.one(2, Codec.BYTES),
                in.one(3, Codec.INT),
                in.one(4, Codec.INT),
                in.one(5, Codec.INT),
                in.one(6, Codec.INT),
                in.one(7, Codec.INT),
                in.one(8, Codec.INT),
                in.one(9, Codec.INT)));
    }

    static Codec<EtcdTransaction> ofEtcdTransaction() {
        return Codec.message(
            (out, it) -> out
                .putAll(1, Wire.ofEtcdCheck(), it.checks())
                .putAll(2, Wire.ofEtcdStep(), it.then())
                .putAll(3, Wire.ofEtcdStep(), it.otherwise()),
            in -> new EtcdTransaction(
                in.list(1, Wire.ofEtcdCheck()),
                in.list(2, Wire.ofEtcdStep()),
                in.list(3, Wire.ofEtcdStep())));
    }

    static Codec<EtcdResult> ofEtcdResult() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.revision())
                .put(2, Codec.BOOL, it.held())
                .putAll(3, Wire.ofEtcdStepResult(), it.results()),
            in -> new EtcdResult(
                in.one(1, Codec.INT),
                in.one(2, Codec.BOOL),
                in.list(3, Wire.ofEtcdStepResult())));
    }

    static Codec<EtcdStepResult> ofEtcdStepResult() {
        return Codec.message(
            (out, it) -> out
                .putPresent(1, Wire.ofEtcdEntry(), it.previous())
                .putPresent(2, Wire.ofEtcdDeleted(), it.deleted())
                .putPresent(3, Wire.ofEtcdPage(), it.page())
                .putPresent(4, Wire.ofEtcdOutcome(), it.outcome()),
            in -> new EtcdStepResult(
                in.optional(1, Wire.ofEtcdEntry()),
                in.optional(2, Wire.ofEtcdDeleted()),
                in.optional(3, Wire.ofEtcdPage()),
                in.optional(4, Wire.ofEtcdOutcome())));
    }

    static Codec<EtcdDeleted> ofEtcdDeleted() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.deleted())
                .putAll(2, Wire.ofEtcdEntry(), it.entries()),
            in -> new EtcdDeleted(
                in.one(1, Codec.INT),
                in.list(2, Wire.ofEtcdEntry())));
    }

    static Codec<EtcdPage> ofEtcdPage() {
        return Codec.message(
            (out, it) -> out
                .putAll(1, Wire.ofEtcdEntry(), it.entries())
                .put(2, Codec.INT, it.total())
                .put(3, Codec.BOOL, it.isCounted())
                .put(4, Codec.BYTES, it.after()),
            in -> new EtcdPage(
                in.list(1, Wire.ofEtcdEntry()),
                in.one(2, Codec.INT),
                in.one(3, Codec.BOOL),
                in.one(4, Codec.BYTES)));
    }

    static Codec<EtcdOutcome> ofEtcdOutcome() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.BOOL, it.held())
                .putAll(2, Wire.ofEtcdStepResult(), it.results()),
            in -> new EtcdOutcome(
                in.one(1, Codec.BOOL),
                in.list(2, Wire.ofEtcdStepResult())));
    }

    static Codec<EtcdLease> ofEtcdLease() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.ttl())
                .put(2, Codec.INT, it.left()),
            in -> new EtcdLease(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT)));
    }

    static Codec<EtcdHistory> ofEtcdHistory() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.INT, it.oldest())
                .put(2, Codec.INT, it.latest()),
            in -> new EtcdHistory(
                in.one(1, Codec.INT),
                in.one(2, Codec.INT)));
    }

    static Codec<EtcdEvent> ofEtcdEvent() {
        return Codec.message(
            (out, it) -> out
                .put(1, Codec.STR, it.kind())
                .put(2, Codec.INT, it.revision())
                .put(3, Codec.INT, it.partition())
                .putPresent(4, Codec.BYTES, it.key())
                .putPresent(5, Wire.ofEtcdEntry(), it.value())
                .putPresent(6, Wire.ofEtcdEntry(), it.previous()),
            in -> new EtcdEvent(
                in.one(1, Codec.STR),
                in.one(2, Codec.INT),
                in.one(3, Codec.INT),
                in.optional(4, Codec.BYTES),
                in.optional(5, Wire.ofEtcdEntry()),
                in.optional(6, Wire.ofEtcdEntry())));
    }
}
