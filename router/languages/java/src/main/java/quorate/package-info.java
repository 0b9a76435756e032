/**
 * The Java client of Quorate. Begin with {@link quorate.Quorate#connect(String)}.
 *
 * <p><b>Calls</b> have three forms: {@code map.put(k, v)} blocks, {@code map.async().put(k, v)} returns a
 * future, and {@code map.step().put(k, v)} is for {@link quorate.Quorate#transact}. They wait for the
 * cluster, forever if necessary. {@link quorate.Option#timeout} sets a limit. An interrupted call throws
 * {@link quorate.CancelledException}, and the thread stays interrupted. Everything but a
 * {@link quorate.Cursor} may be shared among threads.
 *
 * <p><b>Giving up loses nothing.</b> A call that takes or acquires is withdrawn first, and returns its result
 * if it is too late for that. So {@code cancel} on its future waits for one answer of the service, and
 * returns false if the future has a result. The same holds for {@code orTimeout} and
 * {@code completeOnTimeout}. Use them on the call's own future: ending a later stage withdraws the call too,
 * but cannot bring back a result that is between two stages. Nor does it reach a call that
 * {@code thenCompose} has started. {@code get} with a timeout withdraws nothing.
 *
 * <p><b>Order.</b> The writes that one thread starts on one partition take effect in that order. A read sees
 * the thread's earlier writes to its key, and no later ones. A call that may need several requests, such as
 * {@code putMany}, a transaction or {@code compareAndSet} of a record, overlaps with no other call of its
 * thread on its primitives. A call that waits for other clients delays nothing. There are two exceptions. A
 * write that failed as {@code AMBIGUOUS} may still take effect after later ones. A grant's calls, such as
 * {@code release}, may overtake calls that the client still holds back, so wait for those first.
 *
 * <p>A call that would end a grant makes it invalid, even if the service rejects that call's arguments. No
 * call depends on the thread's {@code io.grpc.Context}: in a gRPC handler, pass the deadline on as
 * {@link quorate.Option#timeout}.
 *
 * <p><b>Values</b> are converted by Jackson. Keys are strings, integers or bytes. Instants and dates with an
 * offset keep microseconds. An {@code Optional} is also empty for a stored null, unless the type of the
 * values is {@code JsonNode}. A call refuses a value of which a part would be lost. In detail:
 *
 * <ul>
 * <li>A field that would not come back is refused, unless it is {@code transient} or has {@code JsonIgnore}.
 *     So mark caches, and counters, flags or times that setters change. Setters run again on each read.
 * <li>Also refused are an instance of a subclass with more fields, unless {@code JsonTypeInfo} restores it; a
 *     {@code BigInteger} beyond 64 bits; and a {@code BigDecimal} that a serializer writes as a number.
 * <li>Convert a Jackson 3 tree or a protobuf message to a {@code Map} or to bytes. Convert map keys whose
 *     {@code JsonValue} is a number to strings. Otherwise they are refused.
 * <li>Your own serializers, {@code JsonFormat}, {@code JsonIgnoreProperties}, {@code READ_ONLY} and
 *     {@code WRITE_ONLY} are trusted. Fields that {@code JsonInclude} omits come back as null or empty.
 * <li>A complete value that Jackson cannot read is stored, since another language may read it. Java then gets
 *     {@link quorate.UnreadableException}. Examples are a class without a suitable constructor, and a dict
 *     key of over 50,000 characters.
 * <li>A subclass without further fields comes back as the declared class. Of a collection's subclass that is
 *     declared as {@code List}, {@code Set} or {@code Map}, only the members are stored.
 * <li>A {@code TreeSet}, {@code TreeMap} or {@code PriorityQueue} loses its comparator. A set keeps its order
 *     if it is declared as {@code LinkedHashSet}. An {@code InetSocketAddress} comes back unresolved.
 * <li>A value or key declared as {@code Object} or {@code Serializable} comes back in its stored form, with
 *     dates as {@code OffsetDateTime}. There, and as {@code Number}, numbers come back as {@code Long} and
 *     {@code Double}, so declare a {@code BigDecimal} as one. A {@code float} rounds.
 * <li>A {@code Calendar} loses its zone. A {@code ZonedDateTime} keeps its offset, but not its region. A
 *     {@code LocalDateTime} reads a date in UTC. A {@code java.sql.Date} is an instant, and may be another
 *     day in another zone: use {@code LocalDate}.
 * </ul>
 *
 * <p><b>Comparisons</b> such as {@code compareAndSet}, {@code remove}, {@code index}, {@code contains} and
 * {@code Check} find a value in any stored form. After a miss, the client reads the stored candidates and
 * retries, so {@code index} prefers an element in the same form to an earlier one. A transaction reads first,
 * without the changes of its earlier steps, and finds only the same form in a list or multimap. A value that
 * differs on each read, such as one with a default of {@code Instant.now()}, never equals itself: update it
 * with {@code compute}.
 *
 * <p><b>Updates</b> such as {@code compute}, {@code compareAndSet} and {@code replace} keep the stored fields
 * that your class lacks. They drop the fields that it names in {@code JsonIgnore} or
 * {@code JsonIgnoreProperties}. Your own deserializers and {@code JsonUnwrapped} hide unknown fields, so such
 * a class must keep them itself.
 *
 * <p><b>When a node fails,</b> a client that connects directly moves its session to another node. A session
 * loses its grants if it has so many that the move outlasts their lease, such as 28,000 locks on a busy host,
 * or if its node hung during a transaction across groups that acquires something. A longer session timeout
 * helps. It loses them, too, if it has over 1.5 MiB of grants in one group. A proxy avoids all three cases.
 *
 * <p>A direct client leaves a silent node if another one is healthy: after 2 s, or a tenth of the session
 * timeout if that is longer.
 *
 * <p>A listing fails in a move if it has delivered only a part. So does a watch that is still delivering its
 * initial listing, or that was given a revision and is waiting for its primitive to be created. Withdrawing a
 * call that takes or acquires can make it outlast its timeout: by a second in an outage, or by the session
 * timeout if the proxy or node is frozen.
 *
 * <p>A group's send and a round's leave cannot change nodes. An orderly move waits up to 15 s for them, or 2
 * s once the session's token has ended. Then their outcome is unknown, as it is when their node has been
 * removed.
 *
 * <p><b>Tokens.</b> If the token that a direct client still uses expires or is revoked, calls in flight get
 * their results, and the others wait up to 3 s for a valid token. If its certificate is revoked, calls end as
 * in a crash of its node, and later ones wait as in an outage.
 *
 * <p><b>Large values.</b> If your values are close to 1 MiB, reading a few at a time is faster than reading
 * dozens at once.
 *
 * <p><b>Reads and watches</b> differ from those of Python. A write may return before its event reaches the
 * same program's watch. A read that is not linearizable may return older state than that watch has already
 * delivered. A session's first read in each Raft group needs a quorum, and the position for a causal read
 * covers only the current session.
 *
 * <p>A watch of a primitive that does not exist yet polls for it about once a second. It gets all events
 * since the creation, but misses a primitive that is created and deleted between two polls. An event has no
 * previous value if that value was null.
 *
 * <p><b>Unlike {@code Map.compute},</b> {@code compute} stores a null result, and does not remove the entry.
 *
 * <p><b>Host names</b> of nodes must not contain an underscore. Give such a host an alias.
 *
 * <p><b>Callbacks</b> and futures share a pool of 64 threads: see {@link quorate.Quorate.Builder#executor}.
 * While the pool is busy, other futures wait, even past their timeouts. So keep callbacks short, or give them
 * their own executor, as in {@code thenApplyAsync(work, pool)}. Lease renewals and {@code onLost} callbacks
 * never wait for the pool.
 */
package quorate;
