/* Precedes Cython's code in each unit, and replaces what Cython would repeat thousands of times. See units.py. */
#define PY_SSIZE_T_CLEAN
#define inline inline __attribute__((always_inline)) /* With -Og, gcc would call even the smallest accessor. */
#include <Python.h>
#undef inline

#ifdef __clang__ /* It has no such attribute for a label. */
#define COLD
#else
#define COLD __attribute__((cold))
#endif

static __attribute__((noinline, unused)) void release(void *object) { Py_XDECREF(object); }

/* A macro compiles faster than an inline function. */
#undef Py_XDECREF
#define Py_XDECREF(object) ({ PyObject *maybe_ = (PyObject *)(object); if (maybe_) Py_DECREF(maybe_); })
#undef Py_TYPE
#define Py_TYPE(object) (((PyObject *)(object))->ob_type)
#undef Py_IS_TYPE
#define Py_IS_TYPE(object, type) (Py_TYPE(object) == (type))

/* A field of a compiled class. Its type is either `builtin`, where int and bool stand for words, or `*marked`. */
typedef struct { PyGetSetDef access; PyTypeObject **owner; size_t offset; PyTypeObject *builtin, **marked; } Slot;

static PyObject *get_slot(PyObject *self, void *closure) {
    Slot *slot = closure;
    void *at = (char *)self + slot->offset;
    if (slot->builtin == &PyLong_Type) return PyLong_FromLong(*(long *)at);
    return Py_NewRef(slot->builtin != &PyBool_Type ? *(PyObject **)at : *(int *)at ? Py_True : Py_False);
}

static int set_slot(PyObject *self, PyObject *value, void *closure) {
    Slot *slot = closure;
    void *at = (char *)self + slot->offset;
    PyTypeObject *type = slot->marked ? *slot->marked : slot->builtin;
    if (!value) value = Py_None; /* Compiled code does not expect a field to be deleted. */
    if (type == &PyLong_Type || type == &PyBool_Type) {
        /* Compiled code truncates a float too. */
        value = type == &PyLong_Type && PyFloat_CheckExact(value) ? PyNumber_Long(value) : Py_NewRef(value);
        if (!value) return -1;
        long word = type == &PyLong_Type ? PyLong_AsLong(value) : PyObject_IsTrue(value);
        Py_DECREF(value);
        if (word == -1 && PyErr_Occurred()) return -1;
        if (type == &PyLong_Type) *(long *)at = word; else *(int *)at = word;
    } else if (type == &PyBaseObject_Type || value == Py_None || Py_IS_TYPE(value, type)
               || (slot->marked && PyObject_TypeCheck(value, type))) {
        Py_SETREF(*(PyObject **)at, Py_NewRef(value));
    } else {
        PyErr_Format(PyExc_TypeError, "%s must be %s, not %s", slot->access.name, type->tp_name, Py_TYPE(value)->tp_name);
        return -1;
    }
    return 0;
}

static Slot *unit_slots(void);

/* Let Python code reach the fields of this unit's classes. */
static __attribute__((unused)) int expose_slots(void) {
    for (Slot *slot = unit_slots(); slot->owner; slot++) {
        slot->access = (PyGetSetDef){slot->access.name, get_slot, set_slot, NULL, slot};
        PyObject *descriptor = PyDescr_NewGetSet(*slot->owner, &slot->access);
        int result = descriptor ? PyObject_SetAttrString((PyObject *)*slot->owner, slot->access.name, descriptor) : -1;
        Py_XDECREF(descriptor);
        if (result) return -1;
    }
    return 0;
}
