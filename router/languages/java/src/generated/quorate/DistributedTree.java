// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Nodes by path, such as <code>/config/db</code>, each with a value and any number of children.
 *
 * <p>A path has up to 100 names and 1 KiB in UTF-8, with a slash before each name. A name is any text
 * without slashes or zero bytes, except <code>.</code> and <code>..</code>. The root, <code>/</code>,
 * always exists and has no value. A tree accepts the same values as a map.
 *
 * <p>A node made with <code>session=true</code> lives as long as this client's session, and cannot
 * have children. With <code>sequential=true</code> the cluster adds a new number to the name.
 * Programs written for ZooKeeper build locks and elections from these two options; Quorate has
 * dedicated types for both.
 *
 * <p>The whole tree is in one Raft group, so calls take effect one after the other. The cost of a
 * call does not depend on the node's depth.
 *
 * <p>Every call waits for the cluster and fails with <code>QuorateError</code> if that fails. While
 * the session lives, a write takes effect exactly once, however often the client has to send it.
 * <code>read</code> sets the consistency level of a read; the default is the handle's.
 */
public final class DistributedTree<V> {
    private final Codec<V> v;
    final Request.Target target;

    DistributedTree(Request.Target target, Codec<V> v) {
        this.v = v;
        this.target = target;
    }

    /**
     * Creates a node and returns its path, or nothing if it exists.
     *
     * <p>- <code>recursive</code> also creates missing ancestors, with the value null. Otherwise
     * NoParentException is raised if the parent does not exist.
     *
     * <p>- <code>session</code>: the node is removed when this client's session ends. The call fails with
     * SessionLostException if the lease is lost meanwhile. If the call is cancelled, the node is removed
     * again.
     *
     * <p>- <code>sequential</code> adds a number of 16 digits to the path, so that the node is always
     * new. Numbers only grow in a tree, and are never used again; some may be skipped.
     *
     * @param options <code>value</code> (V), <code>recursive</code> (Boolean), <code>session</code>
     * (Boolean), <code>sequential</code> (Boolean), <code>timeout</code>
     */
    public Optional<String> create(String path, Option... options) {
        return step().create(path, options).call();
    }

    /**
     * Sets the value of a node, and returns the value's revision. Creates the node if it does not exist.
     * <code>recursive</code> is as for <code>create</code>. An existing node that is bound to a session
     * stays bound to it.
     *
     * <p>The change is atomic. Creating a node takes two requests: the call first tries to set the node,
     * and then creates it. If another client creates the node in between, the call starts over.
     *
     * @param options <code>recursive</code> (Boolean), <code>timeout</code>
     */
    public long put(String path, V value, Option... options) {
        return step().put(path, value, options).call();
    }

    /**
     * Returns the value of a node, or nothing if there is none. Throws UnreadableException if the stored
     * bytes are not a valid value.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<V> get(String path, Option... options) {
        return step().get(path, options).call();
    }

    /**
     * Returns the value of a node with its revisions, or nothing if there is no such node.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Optional<Entry<V>> entry(String path, Option... options) {
        return step().entry(path, options).call();
    }

    /**
     * Returns whether the node exists.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public boolean contains(String path, Option... options) {
        return step().contains(path, options).call();
    }

    /**
     * Sets the value of an existing node and returns its new revision. If <code>revision</code> is given,
     * the value is set only if it still has that revision. Returns nothing if nothing was changed. A node
     * that is bound to a session stays bound to it.
     *
     * @param options <code>revision</code> (Long), <code>timeout</code>
     */
    public Optional<Long> set(String path, V value, Option... options) {
        return step().set(path, value, options).call();
    }

    /**
     * Removes a node, and returns whether it did. If <code>revision</code> is given, the node is removed
     * only if its value still has that revision.
     *
     * <p><code>recursive</code> also removes all descendants. Without it, HasChildrenException is raised
     * if the node has children. Up to 150 nodes disappear atomically; a larger subtree is removed in
     * batches, children first, so that no node is ever without its parent. If the removal of a large
     * subtree fails or is cancelled, some nodes may have been removed.
     *
     * @param options <code>recursive</code> (Boolean), <code>revision</code> (Long), <code>timeout</code>
     */
    public boolean remove(String path, Option... options) {
        return step().remove(path, options).call();
    }

    /**
     * Iterates over the names of the direct children of <code>path</code>, in order. Each page of up to
     * 1,000 names is read atomically. Yields nothing if the node does not exist.
     *
     * @param options <code>path</code> (String), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<String> children(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.TreeService/Children", Request.Mode.READ, options)
            .option(2, Codec.STR, "path")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Codec.STR));
    }

    /**
     * Iterates over the paths and values of a node and all nodes below it: each node before its children,
     * and children in order. Each page of up to 1,000 nodes and 256 KiB is read atomically.
     *
     * @param options <code>path</code> (String), <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public Cursor<Map.Entry<String, V>> nodes(Option... options) {
        return new Cursor<>(new Request(target, "/quorate.v1.TreeService/Nodes", Request.Mode.READ, options)
            .option(2, Codec.STR, "path")
            .option(3, Wire.ofReadLevel(), "read"),
            in -> in.one(1, Wire.ofStrValuePair(v)));
    }

    /**
     * Returns the number of nodes.
     *
     * @param options <code>read</code> (ReadLevel), <code>timeout</code>
     */
    public long size(Option... options) {
        return step().size(options).call();
    }

    /**
     * Removes all nodes at once.
     *
     * @param options <code>timeout</code>
     */
    public void clear(Option... options) {
        step().clear(options).call();
    }

    /**
     * Watches a node and all nodes below it. An event's key is the path of the changed node. Each removed
     * node has an event of its own, except when the whole tree is cleared.
     *
     * <p><code>initial</code> first lists the existing nodes as <code>listed</code> events. The other
     * options are those of a map's <code>watch</code>.
     *
     * @param options <code>path</code> (String), <code>position</code> (String), <code>initial</code>
     * (Boolean), <code>previous</code> (Boolean), <code>progress</code> (Boolean), <code>timeout</code>
     */
    public Watch<TreeEvent<V>> watch(Option... options) {
        return new Watch<>(new Request(target, "/quorate.v1.TreeService/Watch", Request.Mode.READ, options)
            .option(2, Codec.STR, "path")
            .option(3, Codec.STR, "position")
            .option(4, Codec.BOOL, "initial")
            .option(5, Codec.BOOL, "previous")
            .option(6, Codec.BOOL, "progress"),
            in -> in.optional(1, Wire.ofTreeEvent(v)), 2, 3, 3, 4);
    }

    /**
     * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
     *
     * @param options <code>timeout</code>
     */
    public boolean exists(Option... options) {
        return step().exists(options).call();
    }

    /**
     * Deletes the primitive and its contents. Returns whether this call did it.
     *
     * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
     * grant until those holders have released theirs. The deletion of a map or a group waits for those
     * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
     * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
     * background. Throws TypeMismatchException if the name has another type.
     *
     * @param options <code>timeout</code>
     */
    public boolean delete(Option... options) {
        return step().delete(options).call();
    }

    /**
     * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
     * exist.
     *
     * @param options <code>timeout</code>
     */
    public Optional<String> position(Option... options) {
        return step().position(options).call();
    }

    /**
     * The same calls, with futures for their results.
     */
    public Async async() {
        return new Async();
    }

    /**
     * The same calls, with futures for their results.
     */
    public final class Async {
        private Async() {}

        /**
         * Creates a node and returns its path, or nothing if it exists.
         *
         * <p>- <code>recursive</code> also creates missing ancestors, with the value null. Otherwise
         * NoParentException is raised if the parent does not exist.
         *
         * <p>- <code>session</code>: the node is removed when this client's session ends. The call fails with
         * SessionLostException if the lease is lost meanwhile. If the call is cancelled, the node is removed
         * again.
         *
         * <p>- <code>sequential</code> adds a number of 16 digits to the path, so that the node is always
         * new. Numbers only grow in a tree, and are never used again; some may be skipped.
         *
         * @param options <code>value</code> (V), <code>recursive</code> (Boolean), <code>session</code>
         * (Boolean), <code>sequential</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Optional<String>> create(String path, Option... options) {
            return step().create(path, options).start();
        }

        /**
         * Sets the value of a node, and returns the value's revision. Creates the node if it does not exist.
         * <code>recursive</code> is as for <code>create</code>. An existing node that is bound to a session
         * stays bound to it.
         *
         * <p>The change is atomic. Creating a node takes two requests: the call first tries to set the node,
         * and then creates it. If another client creates the node in between, the call starts over.
         *
         * @param options <code>recursive</code> (Boolean), <code>timeout</code>
         */
        public CompletableFuture<Long> put(String path, V value, Option... options) {
            return step().put(path, value, options).start();
        }

        /**
         * Returns the value of a node, or nothing if there is none. Throws UnreadableException if the stored
         * bytes are not a valid value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<V>> get(String path, Option... options) {
            return step().get(path, options).start();
        }

        /**
         * Returns the value of a node with its revisions, or nothing if there is no such node.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Optional<Entry<V>>> entry(String path, Option... options) {
            return step().entry(path, options).start();
        }

        /**
         * Returns whether the node exists.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Boolean> contains(String path, Option... options) {
            return step().contains(path, options).start();
        }

        /**
         * Sets the value of an existing node and returns its new revision. If <code>revision</code> is given,
         * the value is set only if it still has that revision. Returns nothing if nothing was changed. A node
         * that is bound to a session stays bound to it.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Optional<Long>> set(String path, V value, Option... options) {
            return step().set(path, value, options).start();
        }

        /**
         * Removes a node, and returns whether it did. If <code>revision</code> is given, the node is removed
         * only if its value still has that revision.
         *
         * <p><code>recursive</code> also removes all descendants. Without it, HasChildrenException is raised
         * if the node has children. Up to 150 nodes disappear atomically; a larger subtree is removed in
         * batches, children first, so that no node is ever without its parent. If the removal of a large
         * subtree fails or is cancelled, some nodes may have been removed.
         *
         * @param options <code>recursive</code> (Boolean), <code>revision</code> (Long), <code>timeout</code>
         */
        public CompletableFuture<Boolean> remove(String path, Option... options) {
            return step().remove(path, options).start();
        }

        /**
         * Returns the number of nodes.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public CompletableFuture<Long> size(Option... options) {
            return step().size(options).start();
        }

        /**
         * Removes all nodes at once.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Void> clear(Option... options) {
            return step().clear(options).start();
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> exists(Option... options) {
            return step().exists(options).start();
        }

        /**
         * Deletes the primitive and its contents. Returns whether this call did it.
         *
         * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
         * grant until those holders have released theirs. The deletion of a map or a group waits for those
         * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
         * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
         * background. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Boolean> delete(Option... options) {
            return step().delete(options).start();
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public CompletableFuture<Optional<String>> position(Option... options) {
            return step().position(options).start();
        }
    }

    /**
     * The same calls, as steps of a transaction. It refuses those that wait.
     */
    public Steps step() {
        return new Steps();
    }

    /**
     * The same calls, as steps of a transaction. It refuses those that wait.
     */
    public final class Steps {
        private Steps() {}

        /**
         * Creates a node and returns its path, or nothing if it exists.
         *
         * <p>- <code>recursive</code> also creates missing ancestors, with the value null. Otherwise
         * NoParentException is raised if the parent does not exist.
         *
         * <p>- <code>session</code>: the node is removed when this client's session ends. The call fails with
         * SessionLostException if the lease is lost meanwhile. If the call is cancelled, the node is removed
         * again.
         *
         * <p>- <code>sequential</code> adds a number of 16 digits to the path, so that the node is always
         * new. Numbers only grow in a tree, and are never used again; some may be skipped.
         *
         * @param options <code>value</code> (V), <code>recursive</code> (Boolean), <code>session</code>
         * (Boolean), <code>sequential</code> (Boolean), <code>timeout</code>
         */
        public Step<Optional<String>> create(String path, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Create", Request.Mode.WRITE, options)
                .put(2, Codec.STR, path, "path")
                .option(3, v, "value")
                .option(4, Codec.BOOL, "recursive")
                .option(5, Codec.BOOL, "session")
                .option(6, Codec.BOOL, "sequential")
                .turn(Order.Turn.WRITE)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }

        /**
         * Sets the value of a node, and returns the value's revision. Creates the node if it does not exist.
         * <code>recursive</code> is as for <code>create</code>. An existing node that is bound to a session
         * stays bound to it.
         *
         * <p>The change is atomic. Creating a node takes two requests: the call first tries to set the node,
         * and then creates it. If another client creates the node in between, the call starts over.
         *
         * @param options <code>recursive</code> (Boolean), <code>timeout</code>
         */
        public Step<Long> put(String path, V value, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Put", Request.Mode.WRITE, options)
                .put(2, Codec.STR, path, "path")
                .put(3, v, value, "value")
                .option(4, Codec.BOOL, "recursive")
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Returns the value of a node, or nothing if there is none. Throws UnreadableException if the stored
         * bytes are not a valid value.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<V>> get(String path, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Get", Request.Mode.READ, options)
                .put(2, Codec.STR, path, "path")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, v)));
        }

        /**
         * Returns the value of a node with its revisions, or nothing if there is no such node.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Optional<Entry<V>>> entry(String path, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Entry", Request.Mode.READ, options)
                .put(2, Codec.STR, path, "path")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> Optional.ofNullable(in.optional(1, Wire.ofEntry(v))));
        }

        /**
         * Returns whether the node exists.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Boolean> contains(String path, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Contains", Request.Mode.READ, options)
                .put(2, Codec.STR, path, "path")
                .option(3, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Sets the value of an existing node and returns its new revision. If <code>revision</code> is given,
         * the value is set only if it still has that revision. Returns nothing if nothing was changed. A node
         * that is bound to a session stays bound to it.
         *
         * @param options <code>revision</code> (Long), <code>timeout</code>
         */
        public Step<Optional<Long>> set(String path, V value, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Set", Request.Mode.WRITE, options)
                .put(2, Codec.STR, path, "path")
                .put(3, v, value, "value")
                .option(4, Codec.INT, "revision")
                .turn(Order.Turn.WRITE)
                .compares(v, 0, 2, 3, 0, 4,
                    new Comparison.Reader("/quorate.v1.TreeService/Entry", 3, false))
                .step(in -> Optional.ofNullable(in.optional(1, Codec.INT)));
        }

        /**
         * Removes a node, and returns whether it did. If <code>revision</code> is given, the node is removed
         * only if its value still has that revision.
         *
         * <p><code>recursive</code> also removes all descendants. Without it, HasChildrenException is raised
         * if the node has children. Up to 150 nodes disappear atomically; a larger subtree is removed in
         * batches, children first, so that no node is ever without its parent. If the removal of a large
         * subtree fails or is cancelled, some nodes may have been removed.
         *
         * @param options <code>recursive</code> (Boolean), <code>revision</code> (Long), <code>timeout</code>
         */
        public Step<Boolean> remove(String path, Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Remove", Request.Mode.WRITE, options)
                .put(2, Codec.STR, path, "path")
                .option(3, Codec.BOOL, "recursive")
                .option(4, Codec.INT, "revision")
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns the number of nodes.
         *
         * @param options <code>read</code> (ReadLevel), <code>timeout</code>
         */
        public Step<Long> size(Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Size", Request.Mode.READ, options)
                .option(2, Wire.ofReadLevel(), "read")
                .turn(Order.Turn.READ)
                .step(in -> in.one(1, Codec.INT));
        }

        /**
         * Removes all nodes at once.
         *
         * @param options <code>timeout</code>
         */
        public Step<Void> clear(Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Clear", Request.Mode.WRITE, options)
                .step(in -> null);
        }

        /**
         * Returns whether the primitive exists. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> exists(Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Exists", Request.Mode.READ, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Deletes the primitive and its contents. Returns whether this call did it.
         *
         * <p>Clients that hold a lock or another grant of the primitive lose it. Other clients get no new
         * grant until those holders have released theirs. The deletion of a map or a group waits for those
         * releases. Watches raise <code>DeletedException</code>. The next write creates a new primitive.
         * Partitions are deleted one after the other. If the call is cancelled, the deletion continues in the
         * background. Throws TypeMismatchException if the name has another type.
         *
         * @param options <code>timeout</code>
         */
        public Step<Boolean> delete(Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Delete", Request.Mode.WRITE, options)
                .step(in -> in.one(1, Codec.BOOL));
        }

        /**
         * Returns a position that covers all this client has seen of the primitive, or nothing if it does not
         * exist.
         *
         * @param options <code>timeout</code>
         */
        public Step<Optional<String>> position(Option... options) {
            return new Request(target, "/quorate.v1.TreeService/Position", Request.Mode.READ, options)
                .step(in -> Optional.ofNullable(in.optional(1, Codec.STR)));
        }
    }
}
