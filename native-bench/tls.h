/* TLS on a non-blocking socket, by OpenSSL. Reading and sending answer as recv and buffer_send do. */
#ifndef TLS_H
#define TLS_H

#include <stddef.h>
#include <sys/types.h>

#include "buffer.h"

typedef struct ssl_st SSL;

enum tls_progress { TLS_DONE, TLS_WANTS_READ, TLS_WANTS_WRITE, TLS_FAILED };

/* Starts a client's side. It offers no earlier session, and accepts any certificate. `server_name` may be NULL. */
SSL *tls_connect(int fd, const char *server_name);

/* Loads the certificate with which tls_accept answers; exits on failure. */
void tls_load_certificate(const char *certificate_file, const char *key_file);

/* Starts a server's side. The first reads perform the handshake. */
SSL *tls_accept(int fd);

enum tls_progress tls_handshake(SSL *tls);

/* Returns the number of bytes, 0 at the end of the stream, or -1 with errno set. Fewer bytes than `room` means that
   OpenSSL holds no whole record back. */
ssize_t tls_receive(SSL *tls, uint8_t *into, size_t room);

enum buffer_sent tls_send(SSL *tls, struct buffer *buffer);

/* Sends close_notify if the handshake was done, and frees the state. The caller closes the socket. */
void tls_close(SSL *tls);

/* Describes why the last handshake failed. */
const char *tls_failure(void);

#endif
