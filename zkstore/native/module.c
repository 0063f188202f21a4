/* The extension module: its function table, and `bind`, through which Python passes its classes and constants. */
#include "objects.h"
#include <structmember.h>

#ifndef SOURCE_CRC
#define SOURCE_CRC 0 /* The build sets this. The loader rejects a binary that does not match the sources. */
#endif

struct Bound py;
struct Offsets offsets;
struct Methods methods;

static Py_ssize_t offset_of(PyObject *class, const char *name) {
    if (PyErr_Occurred()) return 0;
    OWNED PyObject *slot = PyType_Check(class) ? PyObject_GetAttrString(class, name) : NULL;
    if (slot && Py_IS_TYPE(slot, &PyMemberDescr_Type) && ((PyMemberDescrObject *)slot)->d_member->type == T_OBJECT_EX)
        return ((PyMemberDescrObject *)slot)->d_member->offset;
    PyErr_Format(PyExc_TypeError, "%R has no slot %s, which the C extension uses", class, name);
    return 0;
}

/* bind(**names): each package binds its own names. Nothing is bound if a name is unknown or a class lacks a slot. */
static PyObject *bind_names(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(positional), PyObject *names) {
    struct Bound given = {0};
    struct Offsets found = offsets;
    Py_ssize_t known = 0;
    if (!names) Py_RETURN_NONE;
#define TAKE(name) known += (given.name = PyDict_GetItemString(names, #name)) != NULL;
#define LOCATE(class, slot) if (given.class) found.class##_##slot = offset_of(given.class, #slot);
#define HOLD(name) if (given.name) Py_XSETREF(py.name, ref(given.name));
    NAMES(TAKE)
    if (known != PyDict_GET_SIZE(names)) return PyErr_Format(PyExc_TypeError, "a name in %R is unknown", names);
    SLOTS(LOCATE)
    if (PyErr_Occurred()) return NULL;
    NAMES(HOLD)
    offsets = found;
    Py_RETURN_NONE;
}

#define FUNCTION(name) {#name, (PyCFunction)(void (*)(void))name, METH_FASTCALL, NULL}
static PyMethodDef functions[] = {
    {"bind", (PyCFunction)(void (*)(void))bind_names, METH_VARARGS | METH_KEYWORDS, NULL},
    FUNCTION(receive_all), FUNCTION(serve_all), FUNCTION(take_forwards), FUNCTION(pack_txns),
    FUNCTION(commit_all), FUNCTION(sum_up), FUNCTION(send_all),
    {NULL, NULL, 0, NULL},
};

static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_extension", .m_size = -1, .m_methods = functions};

PyMODINIT_FUNC PyInit__extension(void) {
#define INTERN(name) if (!(methods.name = PyUnicode_InternFromString(#name))) return NULL;
    METHODS(INTERN)
    OWNED PyObject *module = PyModule_Create(&definition), *crc = PyLong_FromUnsignedLong(SOURCE_CRC);
    return module && PyModule_AddObjectRef(module, "source_crc", crc) == 0 ? ref(module) : NULL;
}
