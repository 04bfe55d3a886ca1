"""Hash passwords with the bcrypt of the system's libcrypt."""


def hash_password(password: str, cost: int = 10) -> str:
    """Hash the password with bcrypt and a random salt."""
    import ctypes

    library = ctypes.CDLL("libcrypt.so.1")
    library.crypt_gensalt.restype = library.crypt.restype = ctypes.c_char_p
    salt = library.crypt_gensalt(b"$2a$", ctypes.c_ulong(cost), None, 0)
    return str(library.crypt(password.encode(), salt).decode())
