/* The server's Python classes as the extension sees them, and the helpers for accessing their instances.
 *
 * The C code keeps no state of its own: it reads and writes the objects' __slots__ in place. `bind` looks up the
 * slots' offsets, and every access checks the object's class.
 *
 * Errors are sticky. A helper that fails leaves the exception set and returns NULL or -1. A helper that is given
 * NULL does the same, and none runs Python code while an exception is set. So a loop checks PyErr_Occurred once per
 * item.
 *
 * A parameter named `made` steals its reference. All other references are borrowed unless they are declared OWNED. */
#pragma once
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <endian.h>
#include <stdbool.h>
#include <stdint.h>

/* Classes and constants, under the names that Python binds them to. */
#define NAMES(X) \
    X(ClientSocket) X(ClientConnection) X(Deferred) X(Stats) X(Forward) X(LeaderRole) X(LearnerRole) X(Origins) \
    X(Outstanding) X(Proposal) X(RemoteRequester) X(Replica) X(ReplicaSettings) X(Session) X(SessionTracker) X(Tree) \
    X(DeferredCounts) X(Watches) X(SERVING) X(ENDED) X(CONFIG) X(ROOT) X(QUOTA_ROOT) X(OPEN_ACL) X(NEW_ZNODE) \
    X(UNKNOWN_TXN) X(FORWARD) X(PERSISTENT_END) X(SEQUENTIAL_END) X(RECEIVE_BYTES) X(LONG_BYTES) X(LARGE_BYTES) \
    X(BACKPRESSURE_INTERVAL) X(SOFT_UNSENT_BYTES) X(HEAVY_WRITES_BYTES) X(DEFERRED_BYTES_MAX) X(FORWARD_BATCH_BYTES) \
    X(serve_deferred) X(is_blocked) X(crc32)

#define SLOTS(X) \
    X(ClientSocket, channel) X(ClientSocket, connection) X(ClientSocket, draining_until_ms) X(ClientSocket, interest) \
    X(ClientSocket, sent_bytes) X(ClientSocket, socket) X(ClientConnection, deferred_bytes) \
    X(ClientConnection, identities) X(ClientConnection, inbox) X(ClientConnection, is_local) \
    X(ClientConnection, last_latency_ms) X(ClientConnection, last_opcode) X(ClientConnection, last_response_ms) \
    X(ClientConnection, last_xid) X(ClientConnection, last_zxid) X(ClientConnection, latency_max_ms) \
    X(ClientConnection, latency_total_ms) X(ClientConnection, long_request) X(ClientConnection, out) \
    X(ClientConnection, out_bytes) X(ClientConnection, paused) X(ClientConnection, peer) X(ClientConnection, received) \
    X(ClientConnection, sent) X(ClientConnection, session_id) X(ClientConnection, state) \
    X(ClientConnection, unsent_bytes_max) X(ClientConnection, waiting) X(Stats, operations) X(Stats, received) \
    X(DeferredCounts, owed) X(LeaderRole, _has_remote) X(LeaderRole, _open) X(LeaderRole, origins) \
    X(LeaderRole, owners) X(LeaderRole, proposed_zxid) X(LearnerRole, _forwarded) X(LearnerRole, _ticket) \
    X(LearnerRole, _touched) X(LearnerRole, _unsent) X(LearnerRole, _unsent_bytes) X(Origins, logged) \
    X(Outstanding, changes) X(Outstanding, sets) X(Proposal, connection) X(Proposal, failure) X(Proposal, opcode) \
    X(Proposal, operations) X(Proposal, request) X(Proposal, size) X(Proposal, started_ms) X(Proposal, txn) \
    X(Proposal, xid) X(RemoteRequester, identities) X(RemoteRequester, is_local) X(RemoteRequester, link) \
    X(RemoteRequester, server_id) X(RemoteRequester, session_id) X(RemoteRequester, ticket) X(Replica, audit) \
    X(Replica, stats) X(Replica, frame_bytes_max) X(Replica, now_ms) X(Replica, outstanding) \
    X(Replica, outstanding_bytes) X(Replica, ready) X(Replica, refuses_growth) X(Replica, role) X(Replica, settings) \
    X(Replica, time_ms) X(Replica, tracker) X(Replica, tree) X(Replica, watches) X(ReplicaSettings, enforce_quota) \
    X(Session, touched_ms) X(SessionTracker, _sessions) X(SessionTracker, _stalled_ms) X(Tree, children) \
    X(Tree, data_bytes) X(Tree, deferred_counts) X(Tree, quotas) X(Tree, records) X(Tree, special) X(Tree, touched) \
    X(Tree, zxid) X(Watches, children_watched) X(Watches, watched) X(Watches, watched_below)

#define METHODS(X) \
    X(_notify_changed) X(_notify_created) X(account_memory) X(append) X(commit) X(fileno) X(get) X(note_updates) \
    X(popleft) X(send)

#define AS_OBJECT(name) PyObject *name;
#define AS_OFFSET(class, slot) Py_ssize_t class##_##slot;
extern struct Bound { NAMES(AS_OBJECT) } py;
extern struct Offsets { SLOTS(AS_OFFSET) } offsets;
extern struct Methods { METHODS(AS_OBJECT) } methods;

/* Constants of the protocol and the log format, which never change. */
enum { OP_CREATE = 1, OP_GET_DATA = 4, OP_SET_DATA = 5, OP_CREATE2 = 15 };
enum { TXN_CREATE = 3, TXN_SET_DATA = 5, NEW_VERSION = 6 }; /* two txn kinds, and a field index of a setData txn */
enum { REPLY_BYTES = 20, STAT_BYTES = 68 };
enum { CZXID, MZXID = 8, CTIME = 16, MTIME = 24, VERSION = 32, CVERSION = 36 }; /* offsets in a Stat */
enum { DATA_LENGTH = 52, CHILDREN = 56, PZXID = 60 };

/* --- references ------------------------------------------------------------------------------------------------ */

static inline void release(PyObject **owned) { Py_XDECREF(*owned); }
#define OWNED __attribute__((cleanup(release)))
#define ref Py_XNewRef

static inline PyObject *unexpected(PyObject *object, const char *expected) {
    if (!PyErr_Occurred())
        PyErr_Format(PyExc_TypeError, "expected %s, got %s", expected, object ? Py_TYPE(object)->tp_name : "nothing");
    return NULL;
}

/* --- slots ----------------------------------------------------------------------------------------------------- */

#define TYPE(class) ((PyTypeObject *)(class))
#define IS(object, class) is_exactly(object, py.class)
#define GET(object, class, slot) slot_get(object, py.class, offsets.class##_##slot, #class "." #slot)
#define SET(object, class, slot, made) slot_set(object, py.class, offsets.class##_##slot, #class "." #slot, made)
#define NUMBER(object, class, slot) number(GET(object, class, slot))
#define ADD(object, class, slot, more) SET(object, class, slot, integer(NUMBER(object, class, slot) + (more)))

static inline bool is_exactly(PyObject *object, PyObject *class) { return object && Py_IS_TYPE(object, TYPE(class)); }

static inline PyObject **slot_of(PyObject *object, PyObject *class, Py_ssize_t offset) {
    return object && class && PyObject_TypeCheck(object, TYPE(class)) ? (PyObject **)((char *)object + offset) : NULL;
}

static inline PyObject *slot_get(PyObject *object, PyObject *class, Py_ssize_t offset, const char *name) {
    PyObject **slot = slot_of(object, class, offset);
    return slot && *slot ? *slot : unexpected(object, name);
}

static inline void slot_set(PyObject *object, PyObject *class, Py_ssize_t offset, const char *name, PyObject *made) {
    PyObject **slot = slot_of(object, class, offset);
    if (slot && made) {
        Py_XSETREF(*slot, made);
    } else {
        unexpected(object, name);
        Py_XDECREF(made);
    }
}

/* Allocate an instance. The caller must set its slots. */
static inline PyObject *instance(PyObject *class) {
    return class ? TYPE(class)->tp_alloc(TYPE(class), 0) : unexpected(NULL, "a bound class");
}

/* --- numbers and bytes ----------------------------------------------------------------------------------------- */

#define integer PyLong_FromLongLong
#define bytes_of PyBytes_FromStringAndSize

static inline int64_t number(PyObject *object) {
    if (!object || !PyLong_Check(object)) return unexpected(object, "int"), -1;
    return sizeof(long) == 8 ? PyLong_AsLong(object) : PyLong_AsLongLong(object); /* The former is faster. */
}

typedef struct { const char *at; Py_ssize_t size; } Span;

static inline Span span(PyObject *bytes) {
    if (bytes && PyBytes_CheckExact(bytes)) return (Span){PyBytes_AS_STRING(bytes), PyBytes_GET_SIZE(bytes)};
    unexpected(bytes, "bytes");
    return (Span){"", 0};
}

static inline bool same(Span one, Span other) { return one.size == other.size && !memcmp(one.at, other.at, one.size); }
static inline int32_t read32(const char *at) { uint32_t big; memcpy(&big, at, 4); return (int32_t)be32toh(big); }
static inline void write32(char *at, int64_t value) { uint32_t big = htobe32((uint32_t)value); memcpy(at, &big, 4); }
static inline void write64(char *at, int64_t value) { uint64_t big = htobe64((uint64_t)value); memcpy(at, &big, 8); }

/* Return the offset of the Stat in a znode's record (`model.record`), or 0 if the record is too short. */
static inline Py_ssize_t stat_at(Span record) {
    Py_ssize_t length = record.size < 4 ? 0 : Py_MAX(read32(record.at), 0);
    return length <= record.size - 4 - STAT_BYTES ? 4 + length : 0;
}

/* --- tuples, lists, dicts and deques --------------------------------------------------------------------------- */

#define TUPLE(...) tuple_of((PyObject *[]){__VA_ARGS__}, sizeof((PyObject *[]){__VA_ARGS__}) / sizeof(PyObject *))

static inline PyObject *tuple_of(PyObject **made, Py_ssize_t count) {
    PyObject *tuple = PyTuple_New(count);
    for (Py_ssize_t index = 0; index < count; index++) {
        if (!made[index]) Py_CLEAR(tuple);
        if (tuple) PyTuple_SET_ITEM(tuple, index, made[index]);
        else Py_XDECREF(made[index]);
    }
    return tuple;
}

/* Build a NamedTuple from a tuple of its fields. */
static inline PyObject *named(PyObject *class, PyObject *made) {
    OWNED PyObject *arguments = TUPLE(made);
    if (!class || !PyType_Check(class) || !PyType_FastSubclass(TYPE(class), Py_TPFLAGS_TUPLE_SUBCLASS))
        return unexpected(class, "a bound NamedTuple");
    return arguments && !PyErr_Occurred() ? PyTuple_Type.tp_new(TYPE(class), arguments, NULL) : NULL;
}

static inline PyObject *field(PyObject *tuple, Py_ssize_t index) {
    bool has_it = tuple && PyTuple_Check(tuple) && index < PyTuple_GET_SIZE(tuple);
    return has_it ? PyTuple_GET_ITEM(tuple, index) : unexpected(tuple, "a longer tuple");
}

static inline Py_ssize_t size_of(PyObject *container) { return container ? PyObject_Size(container) : -1; }
static inline void append(PyObject *list, PyObject *item) { if (list && item) PyList_Append(list, item); }

static inline PyObject *find(PyObject *dict, PyObject *key) {
    bool is_empty = !dict || (PyDict_CheckExact(dict) && !PyDict_GET_SIZE(dict)); /* the common case */
    return key && !is_empty ? PyDict_GetItemWithError(dict, key) : NULL;
}

static inline void store(PyObject *dict, PyObject *key, PyObject *value) {
    if (dict && key && value) PyDict_SetItem(dict, key, value);
}

/* dict.setdefault */
static inline PyObject *keep(PyObject *dict, PyObject *key, PyObject *value) {
    return dict && key && value ? PyDict_SetDefault(dict, key, value) : NULL;
}

/* Return a borrowed reference to the first (0) or last (-1) item of a deque, or NULL if it is empty. */
static inline PyObject *end_of(PyObject *deque, Py_ssize_t index) {
    OWNED PyObject *item = size_of(deque) > 0 ? PySequence_GetItem(deque, index) : NULL;
    return item;
}

/* --- calls into Python, which may change any slot, so borrowed references must be read again afterwards ---------- */

#define ARGUMENTS(...) (PyObject *[]){__VA_ARGS__}, sizeof((PyObject *[]){__VA_ARGS__}) / sizeof(PyObject *)
#define ASK(function, ...) call(function, NULL, ARGUMENTS(__VA_ARGS__))
#define ASK_METHOD(name, ...) call(NULL, methods.name, ARGUMENTS(__VA_ARGS__))
#define CALL(...) Py_XDECREF(ASK(__VA_ARGS__))
#define CALL_METHOD(...) Py_XDECREF(ASK_METHOD(__VA_ARGS__))

static inline PyObject *call(PyObject *function, PyObject *method, PyObject **arguments, size_t count) {
    if (PyErr_Occurred()) return NULL;
    for (size_t index = 0; index < count; index++)
        if (!arguments[index]) return unexpected(NULL, "an argument");
    if (method) return PyObject_VectorcallMethod(method, arguments, count, NULL);
    return function ? PyObject_Vectorcall(function, arguments, count, NULL) : unexpected(NULL, "a bound function");
}

/* --- shared by the source files ---------------------------------------------------------------------------------- */

#define PASS(name) PyObject *name(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
#define TAKES(wanted) if (count != (wanted)) return PyErr_Format(PyExc_TypeError, "expected %d arguments", wanted)
#define RESULT(made) (PyErr_Occurred() ? NULL : (made))

PASS(receive_all); PASS(send_all);                          /* sockets.c */
PASS(serve_all); PASS(take_forwards);                       /* requests.c */
PASS(commit_all); PASS(sum_up);                             /* commit.c */
PASS(pack_txns);                                            /* segment.c */

/* Queue a successful reply whose body consists of two parts. */
static inline void queue_reply(PyObject *connection, int64_t xid, int64_t zxid, Span first, Span second) {
    Py_ssize_t size = REPLY_BYTES + first.size + second.size;
    OWNED PyObject *frame = bytes_of(NULL, size);
    if (!frame) return;
    char *at = PyBytes_AS_STRING(frame);
    write32(at, size - 4), write32(at + 4, xid), write64(at + 8, zxid), write32(at + 16, 0);
    memcpy(at + REPLY_BYTES, first.at, first.size);
    memcpy(at + REPLY_BYTES + first.size, second.at, second.size);
    append(GET(connection, ClientConnection, out), frame);
    ADD(connection, ClientConnection, out_bytes, size);
    ADD(connection, ClientConnection, sent, 1);
}

static const Span NOTHING = {"", 0};

/* Return a znode's record if anybody may read it and it is short enough to copy, or else NULL. */
static inline PyObject *plain_record(PyObject *tree, Span path) {
    OWNED PyObject *key = bytes_of(path.at, path.size);
    PyObject *record = find(GET(tree, Tree, records), key);
    bool is_short = record && span(record).size <= number(py.LARGE_BYTES);
    return is_short && !find(GET(tree, Tree, special), key) ? record : NULL;
}
