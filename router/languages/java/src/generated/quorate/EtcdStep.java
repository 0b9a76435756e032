// Do not edit: `make generated` writes this file from the Python handles.
package quorate;

/**
 * One of several kinds.
 *
 * @param put  Null if absent.
 *
 * @param delete  Null if absent.
 *
 * @param range  Null if absent.
 *
 * @param transaction  Null if absent.
 */
public record EtcdStep(
    EtcdPut put,
    EtcdDelete delete,
    EtcdRange range,
    EtcdTransaction transaction
) {
    /**
     * One that is a <code>put</code>.
     */
    public static EtcdStep put(EtcdPut put) {
        return new EtcdStep(put, null, null, null);
    }

    /**
     * One that is a <code>delete</code>.
     */
    public static EtcdStep delete(EtcdDelete delete) {
        return new EtcdStep(null, delete, null, null);
    }

    /**
     * One that is a <code>range</code>.
     */
    public static EtcdStep range(EtcdRange range) {
        return new EtcdStep(null, null, range, null);
    }

    /**
     * One that is a <code>transaction</code>.
     */
    public static EtcdStep transaction(EtcdTransaction transaction) {
        return new EtcdStep(null, null, null, transaction);
    }
}
