/* Applies a segment's setData txns and plain creates and replies to them, as `Committer.commit` and `model.apply` do.
 * Also computes the change of the tree's digest. A function that returns NULL has changed nothing, and Python then
 * handles the txn. */
#include "objects.h"

enum { KIND, TIME_MS = 3, PATH, DATA, ACL, OWNER }; /* fields of a SetDataTxn or CreateTxn */

/* Allocate a record of `data`, an uninitialized Stat and `tail`. `*stat` is set to point at the Stat. */
static PyObject *new_record(Span data, Span tail, char **stat) {
    PyObject *record = bytes_of(NULL, 4 + data.size + STAT_BYTES + tail.size);
    if (!record) return NULL;
    char *at = PyBytes_AS_STRING(record);
    write32(at, data.size);
    *stat = (char *)memcpy(at + 4, data.at, data.size) + data.size;
    memcpy(*stat + STAT_BYTES, tail.at, tail.size);
    return record;
}

/* `Tree.put` */
static void put(PyObject *tree, PyObject *path, PyObject *before, PyObject *after) {
    keep(GET(tree, Tree, touched), path, before);
    store(GET(tree, Tree, records), path, after);
}

/* `Outstanding.retire` */
static void retire(PyObject *replica, PyObject *path, PyObject *zxid) {
    PyObject *changes = GET(GET(replica, Replica, outstanding), Outstanding, changes);
    PyObject *last = find(changes, path);
    if (last && (last == py.NEW_ZNODE || number(field(last, 0)) == number(zxid))) PyDict_DelItem(changes, path);
}

/* Return a znode's record, or NULL if it is long, because long ones may be out of date (`model.deferred_counts`). */
static PyObject *short_record(PyObject *tree, PyObject *path) {
    PyObject *record = find(GET(tree, Tree, records), path);
    return record && stat_at(span(record)) && span(record).size <= number(py.LONG_BYTES) ? record : NULL;
}

static bool may_be_watched(PyObject *replica, PyObject *path) {
    PyObject *watches = GET(replica, Replica, watches);
    return size_of(GET(watches, Watches, watched_below)) || find(GET(watches, Watches, watched), path);
}

static PyObject *apply_set(PyObject *replica, PyObject *commits, PyObject *txn, PyObject *zxid) {
    PyObject *tree = GET(replica, Replica, tree), *path = field(txn, PATH), *before = short_record(tree, path);
    if (!before) return NULL;
    Span old = span(before), data = span(field(txn, DATA));
    Py_ssize_t old_stat = stat_at(old), old_end = old_stat + STAT_BYTES;
    char *stat;
    PyObject *after = new_record(data, (Span){old.at + old_end, old.size - old_end}, &stat);
    if (!after) return NULL;
    memcpy(stat, old.at + old_stat, STAT_BYTES);
    write64(stat + MZXID, number(zxid)), write64(stat + MTIME, number(field(txn, TIME_MS)));
    write32(stat + VERSION, number(field(txn, NEW_VERSION))), write32(stat + DATA_LENGTH, data.size);
    ADD(tree, Tree, data_bytes, data.size - (old_stat - 4));
    put(tree, path, before, after);
    PyObject *sets = GET(GET(replica, Replica, outstanding), Outstanding, sets);
    if (find(sets, path) == txn) PyDict_DelItem(sets, path);
    else retire(replica, path, zxid);
    if (may_be_watched(replica, path)) CALL_METHOD(_notify_changed, commits, path, zxid);
    return after;
}

static PyObject *apply_create(PyObject *replica, PyObject *commits, PyObject *txn, PyObject *zxid) {
    PyObject *tree = GET(replica, Replica, tree), *path = field(txn, PATH);
    Span name = span(path), data = span(field(txn, DATA)), quotas = span(py.QUOTA_ROOT);
    const char *slash = memrchr(name.at, '/', name.size);
    if (!slash || field(txn, ACL) != Py_None || number(field(txn, OWNER))) return NULL;
    if (name.size >= quotas.size && same((Span){name.at, quotas.size}, quotas)) return NULL;
    OWNED PyObject *parent = slash == name.at ? ref(py.ROOT) : bytes_of(name.at, slash - name.at);
    PyObject *before = short_record(tree, parent);
    if (!before) return NULL;

    char *stat;
    OWNED PyObject *record = new_record(data, NOTHING, &stat), *counted = bytes_of(NULL, span(before).size);
    if (!record || !counted) return NULL;
    int64_t time_ms = number(field(txn, TIME_MS));
    memset(stat, 0, STAT_BYTES);
    write64(stat + CZXID, number(zxid)), write64(stat + MZXID, number(zxid)), write64(stat + PZXID, number(zxid));
    write64(stat + CTIME, time_ms), write64(stat + MTIME, time_ms), write32(stat + DATA_LENGTH, data.size);
    stat = (char *)memcpy(PyBytes_AS_STRING(counted), span(before).at, span(before).size) + stat_at(span(before));
    write32(stat + CVERSION, read32(stat + CVERSION) + INT64_C(1));
    write32(stat + CHILDREN, read32(stat + CHILDREN) + INT64_C(1));
    write64(stat + PZXID, number(zxid));

    put(tree, path, Py_None, record);
    put(tree, parent, before, counted);
    PyObject *children = GET(tree, Tree, children);
    OWNED PyObject *siblings = ref(find(children, parent));
    if (!siblings) store(children, parent, siblings = PyDict_New());
    store(siblings, path, Py_None);
    ADD(tree, Tree, data_bytes, name.size + data.size);
    retire(replica, path, zxid);
    retire(replica, parent, zxid);
    if (may_be_watched(replica, path) || find(GET(GET(replica, Replica, watches), Watches, children_watched), parent))
        CALL_METHOD(_notify_created, commits, path, parent, zxid);
    return ref(record);
}

/* Apply a txn, fire its watches, and return the znode's new record. */
static PyObject *apply(PyObject *replica, PyObject *commits, PyObject *txn, PyObject *zxid) {
    int64_t kind = number(field(txn, KIND));
    if ((kind != TXN_SET_DATA && kind != TXN_CREATE) || field(txn, DATA) == Py_None) return NULL;
    if (size_of(GET(GET(replica, Replica, tree), Tree, quotas))) return NULL;
    return (kind == TXN_SET_DATA ? apply_set : apply_create)(replica, commits, txn, zxid);
}

/* --- replies --------------------------------------------------------------------------------------------------- */

/* A run of completed writes with equal latency, not yet added to the stats. */
typedef struct { int64_t count, latency_ms; } Run;

static void count_run(PyObject *replica, Run *run) {
    if (!run->count) return;
    OWNED PyObject *count = integer(run->count), *latency_ms = integer(run->latency_ms);
    CALL_METHOD(note_updates, GET(replica, Replica, stats), count, latency_ms);
    run->count = 0;
}

/* Serve the getData requests queued behind a write. Python takes over at the first one that is not plain. */
static void reply_to_reads(PyObject *replica, PyObject *connection, PyObject *waiting, int64_t zxid) {
    enum { XID, OPCODE, BODY, RESERVED_BYTES = 4 }; /* fields of a Deferred */
    for (PyObject *next; !PyErr_Occurred() && (next = end_of(waiting, 0)) && !IS(next, Proposal);) {
        PyObject *tree = GET(replica, Replica, tree), *record = NULL;
        bool is_get = IS(next, Deferred) && number(field(next, OPCODE)) == OP_GET_DATA;
        if (is_get && !size_of(GET(GET(tree, Tree, deferred_counts), DeferredCounts, owed))) {
            Span body = span(field(next, BODY));
            if (body.size > 5 && read32(body.at) == body.size - 5 && !body.at[body.size - 1])
                record = plain_record(tree, (Span){body.at + 4, body.size - 5});
        }
        int64_t unsent = record ? NUMBER(connection, ClientConnection, out_bytes) + REPLY_BYTES + span(record).size : 0;
        if (!record || unsent > NUMBER(connection, ClientConnection, unsent_bytes_max)) {
            CALL(py.serve_deferred, replica, connection);
            return;
        }
        ADD(connection, ClientConnection, deferred_bytes, -number(field(next, RESERVED_BYTES)));
        queue_reply(connection, number(field(next, XID)), zxid, span(record), NOTHING);
        CALL_METHOD(popleft, waiting);
    }
}

/* Reply to an applied write, as `replies.reply_to_write` does. */
static void reply_to_write(PyObject *replica, PyObject *proposal, PyObject *record, PyObject *zxid, Run *run) {
    OWNED PyObject *connection = ref(GET(proposal, Proposal, connection));
    if (!IS(connection, ClientConnection) || GET(connection, ClientConnection, state) == py.ENDED) return;
    OWNED PyObject *waiting = ref(GET(connection, ClientConnection, waiting)), *first = ASK_METHOD(popleft, waiting);
    if (first != proposal) {
        if (first) PyErr_Format(PyExc_AssertionError, "%R waits for %R, not for %R", connection, first, proposal);
        return;
    }
    int64_t latency_ms = NUMBER(replica, Replica, now_ms) - NUMBER(proposal, Proposal, started_ms);
    if (latency_ms != run->latency_ms) count_run(replica, run);
    *run = (Run){run->count + 1, latency_ms};
    SET(connection, ClientConnection, last_zxid, ref(zxid));
    SET(connection, ClientConnection, last_response_ms, ref(GET(replica, Replica, now_ms)));
    SET(connection, ClientConnection, last_latency_ms, integer(latency_ms));
    if (latency_ms) ADD(connection, ClientConnection, latency_total_ms, latency_ms);
    if (latency_ms > NUMBER(connection, ClientConnection, latency_max_ms))
        SET(connection, ClientConnection, latency_max_ms, integer(latency_ms));
    if (!size_of(GET(connection, ClientConnection, out))) store(GET(replica, Replica, ready), connection, Py_None);

    PyObject *txn = GET(proposal, Proposal, txn);
    int64_t xid = NUMBER(proposal, Proposal, xid);
    Span stat = {span(record).at + stat_at(span(record)), STAT_BYTES};
    if (number(field(txn, KIND)) == TXN_SET_DATA) {
        queue_reply(connection, xid, number(zxid), stat, NOTHING);
    } else {
        Span path = span(field(txn, PATH));
        OWNED PyObject *buffer = bytes_of(NULL, 4 + path.size);
        if (!buffer) return;
        write32(PyBytes_AS_STRING(buffer), path.size);
        memcpy(PyBytes_AS_STRING(buffer) + 4, path.at, path.size);
        if (NUMBER(proposal, Proposal, opcode) == OP_CREATE) stat = NOTHING;
        queue_reply(connection, xid, number(zxid), span(buffer), stat);
    }
    if (NUMBER(connection, ClientConnection, out_bytes) > NUMBER(connection, ClientConnection, unsent_bytes_max))
        CALL_METHOD(account_memory, connection);
    reply_to_reads(replica, connection, waiting, number(zxid));
}

/* commit_all(replica, commits, proposals, first_zxid): txns without a fast path go to `commits.commit`. */
PASS(commit_all) {
    TAKES(4);
    PyObject *replica = arguments[0], *commits = arguments[1];
    OWNED PyObject *proposals = PySequence_Tuple(arguments[2]);
    int64_t first_zxid = number(arguments[3]);
    Run run = {0, 0};
    for (Py_ssize_t index = 0, total = size_of(proposals); index < total && !PyErr_Occurred(); index++) {
        PyObject *proposal = field(proposals, index);
        OWNED PyObject *zxid = integer(first_zxid + index);
        SET(GET(replica, Replica, tree), Tree, zxid, ref(zxid));
        OWNED PyObject *txn = ref(GET(proposal, Proposal, txn)), *record = apply(replica, commits, txn, zxid);
        if (record) reply_to_write(replica, proposal, record, zxid, &run);
        else CALL_METHOD(commit, commits, proposal, zxid);
    }
    count_run(replica, &run);
    return RESULT(ref(Py_None));
}

/* --- the digest ------------------------------------------------------------------------------------------------ */

static int64_t share(PyObject *record, PyObject *path_crc) {
    if (!record || record == Py_None) return 0;
    OWNED PyObject *crc = ASK(py.crc32, record, path_crc);
    return number(crc);
}

/* sum_up(touched, records, dirty) -> int, as `tree.sum_up` */
PASS(sum_up) {
    TAKES(3);
    if (!PyDict_Check(arguments[0])) return unexpected(arguments[0], "dict");
    PyObject *path, *before;
    int64_t change = 0;
    for (Py_ssize_t at = 0; !PyErr_Occurred() && PyDict_Next(arguments[0], &at, &path, &before);) {
        OWNED PyObject *path_crc = ASK(py.crc32, path), *after = ref(find(arguments[1], path));
        change += share(after, path_crc) - share(before, path_crc);
        store(arguments[2], path, after ? after : Py_None);
    }
    return RESULT(integer(change));
}
