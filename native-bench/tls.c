#include "tls.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <string.h>

#include "base.h"

static SSL_CTX *client_context, *server_context;

static SSL_CTX *make_context(const SSL_METHOD *method) {
  SSL_CTX *context = SSL_CTX_new(method);
  if (!context) die("OpenSSL: %s", tls_failure());
  /* A buffer may move or grow between two attempts to send it. */
  SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_RELEASE_BUFFERS);
  // A system's openssl.cnf may put P-384 first, whose key exchange costs several times the rest of a handshake.
  if (SSL_CTX_set1_groups_list(context, "X25519:P-256") != 1) die("OpenSSL: %s", tls_failure());
  SSL_CTX_set_options(context, SSL_OP_IGNORE_UNEXPECTED_EOF);
  /* Otherwise a record takes two system calls: one for its header and one for its body. */
  SSL_CTX_set_read_ahead(context, 1);
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  return context;
}

static SSL *start(SSL_CTX *context, int fd) {
  SSL *tls = SSL_new(context);
  if (!tls || !SSL_set_fd(tls, fd)) die("OpenSSL: %s", tls_failure());
  return tls;
}

SSL *tls_connect(int fd, const char *server_name) {
  if (!client_context) client_context = make_context(TLS_client_method());
  SSL *tls = start(client_context, fd);
  if (server_name) SSL_set_tlsext_host_name(tls, server_name);
  SSL_set_connect_state(tls);
  return tls;
}

void tls_load_certificate(const char *certificate_file, const char *key_file) {
  server_context = make_context(TLS_server_method());
  if (SSL_CTX_use_certificate_chain_file(server_context, certificate_file) != 1) die("%s: %s", certificate_file, tls_failure());
  if (SSL_CTX_use_PrivateKey_file(server_context, key_file, SSL_FILETYPE_PEM) != 1) die("%s: %s", key_file, tls_failure());
}

SSL *tls_accept(int fd) {
  SSL *tls = start(server_context, fd);
  SSL_set_accept_state(tls);
  return tls;
}

enum tls_progress tls_handshake(SSL *tls) {
  ERR_clear_error();
  errno = 0;
  switch (SSL_get_error(tls, SSL_do_handshake(tls))) {
    case SSL_ERROR_NONE: return TLS_DONE;
    case SSL_ERROR_WANT_READ: return TLS_WANTS_READ;
    case SSL_ERROR_WANT_WRITE: return TLS_WANTS_WRITE;
    default: return TLS_FAILED;
  }
}

/* Translates a failed read or write into errno. */
static void set_errno(int error) {
  if (error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE) {
    errno = EAGAIN;
    return;
  }
  int cause = error == SSL_ERROR_SYSCALL && errno && errno != EAGAIN ? errno : EPROTO;
  ERR_clear_error();
  errno = cause;
}

ssize_t tls_receive(SSL *tls, uint8_t *into, size_t room) {
  size_t total = 0, got;
  do {
    if (!SSL_read_ex(tls, into + total, room - total, &got)) {
      int error = SSL_get_error(tls, 0);
      set_errno(error);
      if (total > 0) break;
      return error == SSL_ERROR_ZERO_RETURN ? 0 : -1;
    }
    total += got;
  } while (total < room && SSL_has_pending(tls));
  return (ssize_t)total;
}

enum buffer_sent tls_send(SSL *tls, struct buffer *buffer) {
  while (buffer->start < buffer->end) {
    size_t sent;
    if (!SSL_write_ex(tls, buffer->data + buffer->start, buffer_length(buffer), &sent)) {
      set_errno(SSL_get_error(tls, 0));
      return errno == EAGAIN ? BUFFER_BLOCKED : BUFFER_BROKEN;
    }
    buffer->start += sent;
  }
  buffer->start = buffer->end = 0;
  return BUFFER_DRAINED;
}

void tls_close(SSL *tls) {
  if (SSL_is_init_finished(tls)) SSL_shutdown(tls);
  SSL_free(tls);
  ERR_clear_error();
}

const char *tls_failure(void) {
  const char *reason = ERR_reason_error_string(ERR_peek_last_error());
  return reason ? reason : errno ? strerror(errno) : "the connection was closed";
}
