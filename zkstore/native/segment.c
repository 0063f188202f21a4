/* Encodes a segment's txns exactly as the msgpack library does, if they are flat tuples of ints, bytes and None. */
#include "objects.h"

enum { FIELDS_MAX = 15, HEAD_BYTES_MAX = 9 };

/* Write a type marker and the lowest `size` bytes of a number. The buffer must have room for eight. */
static char *marked(char *at, int marker, int64_t value, int size) {
    *at = (char)marker;
    if (size) write64(at + 1, (int64_t)((uint64_t)value << (64 - 8 * size)));
    return at + 1 + size;
}

static char *pack_integer(char *at, int64_t value) {
    if (value >= -32 && value < 128) return marked(at, (int)value, 0, 0);
    int width = value < 0 ? (value < INT8_MIN) + (value < INT16_MIN) + (value < INT32_MIN)
                          : (value > UINT8_MAX) + (value > UINT16_MAX) + (value > UINT32_MAX);
    return marked(at, (value < 0 ? 0xd0 : 0xcc) + width, value, 1 << width);
}

static char *pack_bytes(char *at, Span bytes) {
    int width = (bytes.size > UINT8_MAX) + (bytes.size > UINT16_MAX);
    return (char *)memcpy(marked(at, 0xc4 + width, bytes.size, 1 << width), bytes.at, bytes.size) + bytes.size;
}

/* Return an upper bound on the encoded size, or 0 if a txn is not flat. */
static Py_ssize_t room_for(PyObject *txns) {
    Py_ssize_t room = HEAD_BYTES_MAX;
    for (Py_ssize_t index = 0; index < PyList_GET_SIZE(txns); index++) {
        PyObject *txn = PyList_GET_ITEM(txns, index);
        if (!PyTuple_Check(txn) || PyTuple_GET_SIZE(txn) > FIELDS_MAX) return 0;
        room += 1 + PyTuple_GET_SIZE(txn) * HEAD_BYTES_MAX;
        for (Py_ssize_t at = 0; at < PyTuple_GET_SIZE(txn); at++) {
            PyObject *value = PyTuple_GET_ITEM(txn, at);
            if (PyBytes_CheckExact(value) && PyBytes_GET_SIZE(value) <= INT32_MAX) room += PyBytes_GET_SIZE(value);
            else if (value != Py_None && !PyLong_CheckExact(value)) return 0;
        }
    }
    return room;
}

/* pack_txns(txns) -> bytes, or None if the msgpack library has to encode them */
PASS(pack_txns) {
    TAKES(1);
    PyObject *txns = arguments[0];
    Py_ssize_t room = PyList_CheckExact(txns) && PyList_GET_SIZE(txns) <= UINT16_MAX ? room_for(txns) : 0;
    if (!room) Py_RETURN_NONE;
    OWNED PyObject *buffer = bytes_of(NULL, room);
    if (!buffer) return NULL;
    Py_ssize_t total = PyList_GET_SIZE(txns);
    char *start = PyBytes_AS_STRING(buffer);
    char *at = total <= FIELDS_MAX ? marked(start, 0x90 | (int)total, 0, 0) : marked(start, 0xdc, total, 2);
    for (Py_ssize_t index = 0; index < total; index++) {
        PyObject *txn = PyList_GET_ITEM(txns, index);
        at = marked(at, 0x90 | (int)PyTuple_GET_SIZE(txn), 0, 0);
        for (Py_ssize_t each = 0; each < PyTuple_GET_SIZE(txn); each++) {
            PyObject *value = PyTuple_GET_ITEM(txn, each);
            int overflows = 0;
            if (value == Py_None) at = marked(at, 0xc0, 0, 0);
            else if (PyBytes_CheckExact(value)) at = pack_bytes(at, span(value));
            else at = pack_integer(at, PyLong_AsLongLongAndOverflow(value, &overflows));
            if (overflows) Py_RETURN_NONE;
        }
    }
    return bytes_of(start, at - start);
}
