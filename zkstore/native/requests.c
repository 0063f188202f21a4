/* Turns requests into replies and proposals, as `requests.serve`, `LeaderRole.propose_set`, `propose_create`,
 * `_take_forward` and `LearnerRole._forward` do. Each function checks first and modifies afterwards. If it returns
 * false or NULL, it has changed nothing, and Python handles the request. */
#include "objects.h"

typedef struct {
    PyObject *requester, *session_id; /* `requester` is a ClientConnection or a RemoteRequester */
    int32_t xid, opcode;
    Span body;
} Request;

/* Consume the string or buffer at the start of `rest`. The result's `at` is NULL if it is null or truncated. */
static Span take_buffer(Span *rest) {
    Py_ssize_t length = rest->size < 4 ? -1 : read32(rest->at);
    if (length < 0 || length > rest->size - 4) return (Span){NULL, 0};
    Span taken = {rest->at + 4, length};
    *rest = (Span){taken.at + length, rest->size - 4 - length};
    return taken;
}

static PyObject *new_proposal(PyObject *replica, const Request *request, PyObject *made) {
    PyObject *proposal = instance(py.Proposal);
    SET(proposal, Proposal, txn, made);
    SET(proposal, Proposal, connection, ref(request->requester));
    SET(proposal, Proposal, xid, integer(request->xid));
    SET(proposal, Proposal, opcode, integer(request->opcode));
    SET(proposal, Proposal, started_ms, ref(GET(replica, Replica, now_ms)));
    SET(proposal, Proposal, operations, PyTuple_New(0));
    SET(proposal, Proposal, failure, ref(Py_None));
    SET(proposal, Proposal, size, integer(request->body.size));
    SET(proposal, Proposal, request, bytes_of("", 0));
    ADD(replica, Replica, outstanding_bytes, request->body.size);
    return proposal;
}

/* --- the leader ------------------------------------------------------------------------------------------------ */

/* The path and data with which both setData and create start, and the `rest` of the body. */
typedef struct { Span name, value, rest; } Write;

/* Return the version of a znode that has the open ACL and no change record, or else -1. */
static int64_t plain_version(PyObject *tree, PyObject *outstanding, PyObject *path) {
    PyObject *record = find(GET(tree, Tree, records), path);
    if (!record || !stat_at(span(record)) || same(span(path), span(py.CONFIG))) return -1;
    if (find(GET(tree, Tree, special), path) || find(GET(outstanding, Outstanding, changes), path)) return -1;
    return read32(span(record).at + stat_at(span(record)) + VERSION);
}

/* Build the txn of a setData, if the znode has the open ACL and no outstanding changes other than setData. */
static PyObject *prepare_set(PyObject *replica, const Request *request, Write write) {
    Span name = write.name, value = write.value, rest = write.rest;
    PyObject *tree = GET(replica, Replica, tree), *outstanding = GET(replica, Replica, outstanding);
    OWNED PyObject *path = bytes_of(name.at, name.size);
    if (rest.size != 4) return NULL;
    PyObject *sets = GET(outstanding, Outstanding, sets), *last_set = find(sets, path);
    int64_t version = last_set ? number(field(last_set, NEW_VERSION)) : plain_version(tree, outstanding, path);
    int32_t expected = read32(rest.at);
    if ((expected != -1 && expected != version) || version < 0 || version >= INT32_MAX) return NULL;
    PyObject *txn = TUPLE(
        integer(TXN_SET_DATA), ref(request->session_id), integer(request->xid), ref(GET(replica, Replica, time_ms)),
        ref(path), bytes_of(value.at, value.size), integer(version + 1));
    store(sets, path, txn);
    return txn;
}

/* Return the offset of a path's last component if that has only `paths.PLAIN_CHARACTERS`, or else 0. */
static Py_ssize_t plain_name_at(Span path) {
    for (Py_ssize_t at = path.size; at > 0; at--) {
        char letter = path.at[at - 1];
        if (letter == '/') return at;
        if (!Py_ISALNUM(letter) && letter != '-' && letter != '_' && letter != ':') break;
    }
    return 0;
}

static PyObject *numbered(Span path, int64_t counter) {
    PyObject *whole = bytes_of(NULL, path.size + 10);
    if (!whole) return NULL;
    char *digits = (char *)memcpy(PyBytes_AS_STRING(whole), path.at, path.size) + path.size;
    for (int at = 9; at >= 0; at--, counter /= 10) digits[at] = (char)('0' + counter % 10);
    return whole;
}

/* Build the txn that creates a persistent znode with the open ACL, under a parent of the same kind. */
static PyObject *prepare_create(PyObject *replica, const Request *request, Write write, PyObject *zxid) {
    Span name = write.name, value = write.value, rest = write.rest;
    enum { EXISTS = 1, DATA_VERSION, ACL_VERSION, CREATED, CHILD_COUNT, OWNER, ACL }; /* fields of a ChangeRecord */
    bool is_sequential = same(rest, span(py.SEQUENTIAL_END));
    Py_ssize_t name_at = plain_name_at(name);
    /* "//x" is not a valid path, although its parent looks like the root. */
    if (!name_at || name_at == 2) return NULL;
    if (!is_sequential && (name_at == name.size || !same(rest, span(py.PERSISTENT_END)))) return NULL;
    OWNED PyObject *outstanding = ref(GET(replica, Replica, outstanding));
    OWNED PyObject *parent_path = name_at == 1 ? ref(py.ROOT) : bytes_of(name.at, name_at - 1);
    OWNED PyObject *parent = ref(find(GET(outstanding, Outstanding, changes), parent_path));
    if (!parent) parent = ASK_METHOD(get, outstanding, parent_path);
    if (parent == Py_None || field(parent, EXISTS) != Py_True) return NULL;
    if (number(field(parent, OWNER)) || field(parent, ACL) != py.OPEN_ACL) return NULL;
    int64_t created = number(field(parent, CREATED));
    if (created < 0 || created >= INT32_MAX) return NULL;
    OWNED PyObject *path = is_sequential ? numbered(name, created) : bytes_of(name.at, name.size);
    PyObject *changes = GET(outstanding, Outstanding, changes);
    if (find(changes, path) || find(GET(GET(replica, Replica, tree), Tree, records), path)) return NULL;
    OWNED PyObject *fuller = TUPLE(
        ref(zxid), ref(Py_True), ref(field(parent, DATA_VERSION)), ref(field(parent, ACL_VERSION)),
        integer(created + 1), integer(number(field(parent, CHILD_COUNT)) + 1), integer(0), ref(py.OPEN_ACL));
    PyObject *sets = GET(outstanding, Outstanding, sets);
    if (find(sets, parent_path)) PyDict_DelItem(sets, parent_path);
    store(changes, parent_path, fuller);
    store(changes, path, py.NEW_ZNODE);
    return TUPLE(integer(TXN_CREATE), ref(request->session_id), integer(request->xid),
                 ref(GET(replica, Replica, time_ms)), ref(path), bytes_of(value.at, value.size),
                 ref(Py_None), integer(0));
}

static PyObject *propose(PyObject *replica, PyObject *leading, const Request *request) {
    bool is_set = request->opcode == OP_SET_DATA;
    bool enforces_quota = GET(GET(replica, Replica, settings), ReplicaSettings, enforce_quota) != Py_False;
    if (is_set ? enforces_quota && size_of(GET(GET(replica, Replica, tree), Tree, quotas))
               : enforces_quota || GET(replica, Replica, audit) != Py_None)
        return NULL;
    Span rest = request->body, name = take_buffer(&rest), value = take_buffer(&rest);
    if (!name.size || !value.at || GET(replica, Replica, refuses_growth) != Py_False) return NULL;
    OWNED PyObject *zxid = integer(NUMBER(leading, LeaderRole, proposed_zxid) + 1);
    Write write = {name, value, rest};
    PyObject *txn = is_set ? prepare_set(replica, request, write) : prepare_create(replica, request, write, zxid);
    if (!txn) return NULL;
    PyObject *proposal = new_proposal(replica, request, txn);
    SET(leading, LeaderRole, proposed_zxid, ref(zxid));
    append(GET(leading, LeaderRole, _open), proposal);
    return proposal;
}

/* `SessionTracker.touch`. It is idempotent, so Python may still handle the request afterwards. */
static bool touch(PyObject *replica, PyObject *session_id) {
    PyObject *tracker = GET(replica, Replica, tracker);
    PyObject *session = find(GET(tracker, SessionTracker, _sessions), session_id);
    int64_t clock_ms = NUMBER(replica, Replica, now_ms) - NUMBER(tracker, SessionTracker, _stalled_ms);
    if (session) SET(session, Session, touched_ms, integer(clock_ms));
    return session;
}

static bool is_write(int64_t opcode) { return opcode == OP_SET_DATA || opcode == OP_CREATE || opcode == OP_CREATE2; }
static bool equal(PyObject *a, PyObject *b) { return a && b && PyObject_RichCompareBool(a, b, Py_EQ) == 1; }

static bool take_forward(PyObject *replica, PyObject *leading, PyObject *link, PyObject *server_id, PyObject *forward) {
    enum { KIND, TICKET, SESSION_ID, XID, OPCODE, BODY, IDENTITIES, PORT }; /* fields of a `messages.Forward` */
    PyObject *session_id = field(forward, SESSION_ID);
    PyObject *origin = find(GET(GET(leading, LeaderRole, origins), Origins, logged), session_id);
    int64_t xid = number(field(forward, XID)), opcode = number(field(forward, OPCODE));
    if (PyErr_Occurred() && PyErr_ExceptionMatches(PyExc_OverflowError)) return PyErr_Clear(), false;
    if (!origin || !is_write(opcode) || xid != (int32_t)xid || !equal(field(forward, KIND), py.FORWARD)) return false;
    if (!equal(field(origin, 0), field(forward, IDENTITIES))) return false;
    if (!equal(field(origin, 1), field(forward, PORT))) return false;
    if (!equal(find(GET(leading, LeaderRole, owners), session_id), server_id) || !touch(replica, session_id))
        return false;
    OWNED PyObject *remote = instance(py.RemoteRequester);
    SET(remote, RemoteRequester, link, ref(link));
    SET(remote, RemoteRequester, server_id, ref(server_id));
    SET(remote, RemoteRequester, ticket, ref(field(forward, TICKET)));
    SET(remote, RemoteRequester, session_id, ref(session_id));
    SET(remote, RemoteRequester, identities, ref(field(origin, 0)));
    SET(remote, RemoteRequester, is_local, ref(Py_False));
    SET(leading, LeaderRole, _has_remote, ref(Py_True));
    Request request = {remote, session_id, (int32_t)xid, (int32_t)opcode, span(field(forward, BODY))};
    OWNED PyObject *proposal = propose(replica, leading, &request);
    return proposal;
}

/* take_forwards(replica, leading, link, server_id, forwards, take)
 * Requests without a fast path go to `take(link, server_id, forward)`. */
PASS(take_forwards) {
    TAKES(6);
    for (Py_ssize_t index = 0, total = size_of(arguments[4]); index < total && !PyErr_Occurred(); index++) {
        PyObject *forward = field(arguments[4], index);
        if (!take_forward(arguments[0], arguments[1], arguments[2], arguments[3], forward))
            CALL(arguments[5], arguments[2], arguments[3], forward);
    }
    return RESULT(ref(Py_None));
}

/* --- a learner ------------------------------------------------------------------------------------------------- */

static PyObject *forward(PyObject *replica, PyObject *learning, const Request *request) {
    if (GET(replica, Replica, audit) != Py_None) return NULL;
    OWNED PyObject *ticket = integer(NUMBER(learning, LearnerRole, _ticket) + 1);
    OWNED PyObject *message = named(py.Forward, TUPLE(
        ref(py.FORWARD), ref(ticket), ref(request->session_id), integer(request->xid), integer(request->opcode),
        bytes_of(request->body.at, request->body.size), ref(GET(request->requester, ClientConnection, identities)),
        ref(field(GET(request->requester, ClientConnection, peer), 1))));
    PyObject *proposal = new_proposal(replica, request, ref(py.UNKNOWN_TXN));
    SET(learning, LearnerRole, _ticket, ref(ticket));
    store(GET(learning, LearnerRole, _forwarded), ticket, proposal);
    append(GET(learning, LearnerRole, _unsent), message);
    ADD(learning, LearnerRole, _unsent_bytes, request->body.size);
    if (NUMBER(learning, LearnerRole, _unsent_bytes) > number(py.FORWARD_BATCH_BYTES)) CALL_METHOD(send, learning);
    return proposal;
}

/* --- one client's bytes ---------------------------------------------------------------------------------------- */

/* Serve a getData without a watch, or queue it behind the client's writes. */
static bool serve_get(PyObject *replica, const Request *request, PyObject *waiting) {
    PyObject *tree = GET(replica, Replica, tree), *connection = request->requester;
    Span rest = request->body, path = take_buffer(&rest);
    PyObject *record = path.at && rest.size == 1 && !rest.at[0] ? plain_record(tree, path) : NULL;
    if (!record) return false;
    if (!size_of(waiting)) {
        queue_reply(connection, request->xid, NUMBER(tree, Tree, zxid), span(record), NOTHING);
        return true;
    }
    if (NUMBER(replica, Replica, outstanding_bytes) > number(py.HEAVY_WRITES_BYTES)) return false;
    Py_ssize_t size = span(record).size;
    OWNED PyObject *deferred = named(py.Deferred, TUPLE(
        integer(request->xid), integer(OP_GET_DATA), bytes_of(request->body.at, request->body.size),
        ref(GET(connection, ClientConnection, identities)), integer(size)));
    ADD(connection, ClientConnection, deferred_bytes, size);
    CALL_METHOD(append, waiting, deferred);
    return true;
}

static bool serve_write(PyObject *replica, PyObject *role, const Request *request, PyObject *waiting) {
    OWNED PyObject *proposal = (IS(role, LeaderRole) ? propose : forward)(replica, role, request);
    if (!proposal) return false;
    PyObject *operations = GET(GET(replica, Replica, stats), Stats, operations);
    OWNED PyObject *opcode = integer(request->opcode), *times = integer(number(find(operations, opcode)) + 1);
    store(operations, opcode, times);
    CALL_METHOD(append, waiting, proposal);
    return true;
}

/* Return whether to apply backpressure before the client's next request. */
static bool has_to_pause(PyObject *replica, PyObject *connection, PyObject *waiting) {
    if (NUMBER(connection, ClientConnection, out_bytes) > number(py.SOFT_UNSENT_BYTES)) return true;
    Py_ssize_t count = size_of(waiting);
    if (count <= 1) return false;
    if (count % number(py.BACKPRESSURE_INTERVAL)
        && NUMBER(connection, ClientConnection, deferred_bytes) <= number(py.DEFERRED_BYTES_MAX))
        return false;
    OWNED PyObject *is_blocked = ASK(py.is_blocked, replica, connection);
    return is_blocked != Py_False;
}

/* Return whether `rest` starts with a complete frame of a valid length. */
static bool has_frame(PyObject *replica, Span rest) {
    int64_t length = rest.size < 4 ? 0 : read32(rest.at);
    return length >= 8 && length <= rest.size - 4 && length <= NUMBER(replica, Replica, frame_bytes_max);
}

/* Return whether the next frame might qualify for a fast path. */
static bool is_candidate(PyObject *replica, Span rest) {
    if (!has_frame(replica, rest) || read32(rest.at) > number(py.LARGE_BYTES)) return false;
    return read32(rest.at + 8) == OP_GET_DATA || is_write(read32(rest.at + 8));
}

/* Serve the plain requests at the start of `rest`, and consume them. Return false if nothing is left for Python. */
static bool serve(PyObject *replica, PyObject *connection, Span *rest) {
    OWNED PyObject *role = ref(GET(replica, Replica, role)), *waiting = ref(GET(connection, ClientConnection, waiting));
    OWNED PyObject *session_id = ref(GET(connection, ClientConnection, session_id));
    PyObject *last = end_of(waiting, -1);
    if (!is_candidate(replica, *rest) || (last && !IS(last, Proposal) && !IS(last, Deferred))) return true;
    if (IS(role, LearnerRole)) store(GET(role, LearnerRole, _touched), session_id, Py_None);
    else if (!IS(role, LeaderRole) || !touch(replica, session_id)) return true;

    Request latest = {0};
    int64_t served = 0;
    bool is_paused = false;
    while (!is_paused && !PyErr_Occurred() && is_candidate(replica, *rest)) {
        Py_ssize_t size = 4 + read32(rest->at);
        const char *at = rest->at;
        Request request = {connection, session_id, read32(at + 4), read32(at + 8), {at + 12, size - 12}};
        bool is_get = request.opcode == OP_GET_DATA;
        if (!(is_get ? serve_get(replica, &request, waiting) : serve_write(replica, role, &request, waiting))) break;
        *rest = (Span){rest->at + size, rest->size - size};
        latest = request, served++;
        is_paused = has_to_pause(replica, connection, waiting);
    }
    if (!served) return true;
    SET(connection, ClientConnection, paused, PyBool_FromLong(is_paused));
    ADD(connection, ClientConnection, received, served);
    ADD(GET(replica, Replica, stats), Stats, received, served);
    if (!is_paused && has_frame(replica, *rest)) return true; /* Python records the last request. */

    SET(connection, ClientConnection, last_opcode, integer(latest.opcode));
    if (latest.xid >= 0) SET(connection, ClientConnection, last_xid, integer(latest.xid));
    if (!size_of(waiting)) {
        SET(connection, ClientConnection, last_zxid, ref(GET(GET(replica, Replica, tree), Tree, zxid)));
        SET(connection, ClientConnection, last_response_ms, ref(GET(replica, Replica, now_ms)));
        SET(connection, ClientConnection, last_latency_ms, integer(0));
    }
    if (is_paused) SET(connection, ClientConnection, inbox, bytes_of(rest->at, rest->size));
    return !is_paused && rest->size;
}

/* serve_all(replica, [(connection, bytes)], receive): unconsumed bytes go to `receive(connection, bytes)`. */
PASS(serve_all) {
    TAKES(3);
    OWNED PyObject *arrivals = PySequence_Tuple(arguments[1]);
    for (Py_ssize_t index = 0, total = size_of(arrivals); index < total && !PyErr_Occurred(); index++) {
        PyObject *connection = field(field(arrivals, index), 0);
        OWNED PyObject *data = ref(field(field(arrivals, index), 1));
        if (GET(connection, ClientConnection, state) == py.SERVING
            && GET(connection, ClientConnection, long_request) == Py_None
            && GET(connection, ClientConnection, is_local) == Py_False && data && PyBytes_CheckExact(data)) {
            PyObject *inbox = GET(connection, ClientConnection, inbox);
            if (span(inbox).size) {
                Py_SETREF(data, PySequence_Concat(inbox, data));
                SET(connection, ClientConnection, inbox, bytes_of("", 0));
            }
            Span whole = span(data), rest = whole;
            if (!serve(arguments[0], connection, &rest)) continue;
            if (rest.size < whole.size) Py_SETREF(data, bytes_of(rest.at, rest.size));
        }
        CALL(arguments[2], connection, data);
    }
    return RESULT(ref(Py_None));
}
