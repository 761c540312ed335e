"""Usage: logins.py ENGINE HOST PORT FOLDER USER... Prints how each user's logins end.

There are three: without TLS, with TLS, and with the certificate in FOLDER. The server's own is checked.
"""

import ssl
import sys

ENGINE, HOST, PORT, FOLDER, *USERS = sys.argv[1:]
CA, CERT, KEY = (f"{FOLDER}/{name}" for name in ("ca.pem", "client.pem", "client.key"))


def postgres(user, level):
    import psycopg

    tls = [{"sslmode": "disable"}, {"sslmode": "verify-ca", "sslrootcert": CA}][level > 0]
    tls |= {"sslcert": CERT, "sslkey": KEY} if level > 1 else {}
    try:
        psycopg.connect(host=HOST, port=PORT, user=user, password="pw", dbname="postgres", **tls).close()
    except psycopg.OperationalError as error:
        if "FATAL" not in str(error):
            raise
        return "no"
    return user


def mysql(user, level):
    import pymysql

    context = ssl.create_default_context(cafile=CA)
    context.check_hostname = False
    if level > 1:
        context.load_cert_chain(CERT, KEY)
    tls = {"ssl": context} if level else {"ssl_disabled": True}
    try:
        connection = pymysql.connect(host=HOST, port=int(PORT), user=user, password="pw", **tls)
    except pymysql.OperationalError as error:
        # MySQL pretends that an unknown user has a plugin. On 8.4, this may be one that is off: 1524.
        if error.args[0] not in (1045, 1130, 1524, 1698):
            raise
        return "no"
    cursor = connection.cursor()
    cursor.execute("select current_user()")
    return cursor.fetchone()[0]


for name in USERS:
    # MySQL takes a password without TLS only after it has seen it with TLS.
    ends = [(postgres if ENGINE == "postgres" else mysql)(name, level) for level in (2, 1, 0)]
    print(name, *reversed(ends))
