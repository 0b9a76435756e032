/**
 * The Java client of Quorate. Begin with {@link quorate.Quorate#connect(String)}.
 *
 * <p><b>Calls</b> have three forms: {@code map.put(k, v)} blocks, {@code map.async().put(k, v)} returns a
 * future, and {@code map.step().put(k, v)} is for {@link quorate.Quorate#transact}. They wait for the
 * cluster, for ever if need be. {@link quorate.Option#timeout} sets a limit. An interrupted call throws
 * {@link quorate.CancelledException}, and the thread stays interrupted. Everything but a
 * {@link quorate.Cursor} may be shared among threads.
 *
 * <p><b>Giving up loses nothing.</b> A call that takes or acquires is withdrawn first, and returns its result
 * if it is too late for that. So {@code cancel} on its future waits for one answer of the service, and
 * returns false if the future has a result. The same holds for {@code orTimeout} and
 * {@code completeOnTimeout}. Use them on the call's own future: ending a later stage withdraws the call too,
 * but cannot bring back a result that is between two stages. {@code get} with a timeout withdraws nothing.
 *
 * <p><b>Values</b> are converted by Jackson. Keys are strings, integers or bytes. Instants and dates with an
 * offset keep microseconds. An {@code Optional} is also empty for a stored null, unless the type of the
 * values is {@code JsonNode}. A call refuses a value of which a part would be lost.
 *
 * <p><b>Callbacks</b> share a bounded number of threads: see {@link quorate.Quorate.Builder#executor}.
 */
package quorate;
