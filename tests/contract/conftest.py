from support.coroutines import pytest_pyfunc_call  # noqa: F401 - a hook
