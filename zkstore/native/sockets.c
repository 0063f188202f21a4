/* Batched socket I/O for many clients, equivalent to `ClientPort._receive_plain` and `_send_plain`.
 * The GIL is released once per batch instead of once per socket. */
#include "objects.h"
#include <errno.h>
#include <sys/epoll.h>
#include <sys/socket.h>

enum { BATCH = 32 };

typedef struct {
    PyObject *client, *subject; /* both owned; `subject` is the epoll event, or the bytes to send */
    int descriptor;
    ssize_t moved_bytes;
    int error; /* errno of a recv that failed, else 0 */
} Job;

static bool is_plain(PyObject *client) {
    return GET(client, ClientSocket, channel) == Py_None && GET(client, ClientSocket, draining_until_ms) == Py_None;
}

static void report(PyObject *break_off, PyObject *client, int code) {
    OWNED PyObject *error = PyErr_Occurred() ? NULL : PyObject_CallFunction(PyExc_OSError, "is", code, strerror(code));
    CALL(break_off, client, error);
}

/* receive_all(events, connections, break_off) -> ({connection: bytes}, the events that are left to Python)
 * End of file is left to Python, because recv reports it again. An error is reported only once, so it is passed to
 * break_off(connection, error). */
PASS(receive_all) {
    TAKES(3);
    OWNED PyObject *events = PySequence_Tuple(arguments[0]), *arrived = PyDict_New(), *left = PyList_New(0);
    Py_ssize_t room = number(py.RECEIVE_BYTES), total = size_of(events);
    /* Memory pages that receive no bytes are never touched, so the large buffer is cheap. */
    char *buffer = PyErr_Occurred() ? NULL : PyMem_RawMalloc(2 * room);
    if (!buffer) return RESULT(PyErr_NoMemory());
    for (Py_ssize_t next = 0; next < total && !PyErr_Occurred();) {
        Job jobs[BATCH];
        int job_count = 0;
        for (; next < total && job_count < BATCH; next++) {
            PyObject *event = field(events, next), *client = find(arguments[1], field(event, 0));
            if (client && number(field(event, 1)) == EPOLLIN && is_plain(client))
                jobs[job_count++] = (Job){ref(client), ref(event), (int)number(field(event, 0)), 0, 0};
            else
                append(left, event);
        }
        for (int first = 0, last = 0; first < job_count; first = last) {
            Py_BEGIN_ALLOW_THREADS
            for (Py_ssize_t used = 0; last < job_count && used <= room; last++) {
                jobs[last].moved_bytes = recv(jobs[last].descriptor, buffer + used, room, MSG_DONTWAIT);
                if (jobs[last].moved_bytes < 0 && errno != EAGAIN && errno != EINTR) jobs[last].error = errno;
                used += Py_MAX(jobs[last].moved_bytes, 0);
            }
            Py_END_ALLOW_THREADS
            const char *at = buffer;
            for (Job *job = jobs + first; job < jobs + last; job++) {
                OWNED PyObject *client = job->client, *event = job->subject;
                Py_ssize_t size = Py_MAX(job->moved_bytes, 0);
                OWNED PyObject *data = size ? bytes_of(at, size) : NULL;
                if (data) store(arrived, GET(client, ClientSocket, connection), data);
                else if (job->error) report(arguments[2], client, job->error);
                else append(left, event);
                at += size;
            }
        }
    }
    PyMem_RawFree(buffer);
    return RESULT(TUPLE(ref(arrived), ref(left)));
}

static PyObject *joined(PyObject *frames) {
    Py_ssize_t count = PyList_GET_SIZE(frames), size = 0;
    if (count == 1) return span(PyList_GET_ITEM(frames, 0)).size ? ref(PyList_GET_ITEM(frames, 0)) : NULL;
    for (Py_ssize_t index = 0; index < count; index++) size += span(PyList_GET_ITEM(frames, index)).size;
    PyObject *whole = bytes_of(NULL, size);
    char *at = whole ? PyBytes_AS_STRING(whole) : NULL;
    for (Py_ssize_t index = 0; whole && index < count; index++) {
        Span frame = span(PyList_GET_ITEM(frames, index));
        at = (char *)memcpy(at, frame.at, frame.size) + frame.size;
    }
    return whole;
}

/* Update the connection after a send. Return false if some output remains. */
static bool note_sent(const Job *job) {
    PyObject *connection = GET(job->client, ClientSocket, connection);
    PyObject *out = GET(connection, ClientConnection, out);
    Py_ssize_t left_bytes = PyBytes_GET_SIZE(job->subject) - job->moved_bytes;
    if (job->moved_bytes <= 0 || !out) return false;
    PyList_SetSlice(out, 0, PY_SSIZE_T_MAX, NULL);
    SET(connection, ClientConnection, out_bytes, integer(left_bytes));
    if (left_bytes) {
        append(out, job->subject);
        SET(job->client, ClientSocket, sent_bytes, integer(job->moved_bytes));
    }
    return !left_bytes;
}

/* send_all(client connections, socket by client connection) -> the sockets that Python still has to flush
 * No connection may be listed twice, because the output queues are updated only after a whole batch is sent. */
PASS(send_all) {
    TAKES(2);
    OWNED PyObject *connections = PySequence_Tuple(arguments[0]), *left = PyList_New(0);
    for (Py_ssize_t next = 0, total = size_of(connections); next < total && !PyErr_Occurred();) {
        Job jobs[BATCH];
        int job_count = 0;
        for (; next < total && job_count < BATCH && !PyErr_Occurred(); next++) {
            PyObject *connection = field(connections, next), *client = find(arguments[1], connection);
            if (!client) continue;
            PyObject *out = GET(connection, ClientConnection, out), *data = NULL;
            bool is_usual = out && PyList_CheckExact(out) && is_plain(client)
                && GET(connection, ClientConnection, state) == py.SERVING
                && GET(connection, ClientConnection, paused) == Py_False
                && NUMBER(client, ClientSocket, interest) == EPOLLIN && !NUMBER(client, ClientSocket, sent_bytes)
                /* Bound the copying: a whole batch is joined at once, and many clients may share a long record. */
                && NUMBER(connection, ClientConnection, out_bytes) <= number(py.RECEIVE_BYTES);
            if (is_usual && !PyList_GET_SIZE(out)) continue;
            if (is_usual && (data = joined(out))) {
                OWNED PyObject *descriptor = ASK_METHOD(fileno, GET(client, ClientSocket, socket));
                jobs[job_count++] = (Job){ref(client), data, (int)number(descriptor), 0, 0};
            } else {
                append(left, client);
            }
        }
        if (!job_count) continue;
        Py_BEGIN_ALLOW_THREADS
        for (Job *job = jobs; job < jobs + job_count; job++)
            job->moved_bytes = send(job->descriptor, PyBytes_AS_STRING(job->subject), PyBytes_GET_SIZE(job->subject),
                                    MSG_DONTWAIT | MSG_NOSIGNAL);
        Py_END_ALLOW_THREADS
        for (Job *job = jobs; job < jobs + job_count; job++) {
            OWNED PyObject *client = job->client, *data = job->subject;
            if (!note_sent(job)) append(left, client);
        }
    }
    return RESULT(ref(left));
}
