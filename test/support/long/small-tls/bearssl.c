/* BearSSL has no pre-shared keys. It trusts the server's key, whose uncompressed P-256 point is in the file $SERVER_KEY. */
#include "device.h"
#include <bearssl/bearssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static br_ssl_client_context client;
static br_x509_minimal_context unused_chain;
static br_x509_knownkey_context server;
static br_sslio_context io;
static unsigned char input[BUFFER_BYTES], output[BUFFER_BYTES], point[65];
static int socket_fd;

static int receive_bytes(void *unused, unsigned char *bytes, size_t length) {
  ssize_t count = read(socket_fd, bytes, length);
  return count > 0 ? count : -1;
}

static int send_bytes(void *unused, const unsigned char *bytes, size_t length) {
  return write(socket_fd, bytes, length);
}

static void check(int status) {
  int error = br_ssl_engine_last_error(&client.eng);
  if (status < 0) fail(error == BR_ERR_TOO_LARGE ? "a record is too large" : "TLS has failed", error);
}

void tls_open(int fd, int negotiates, const char *identity, const char *key) {
  socket_fd = fd;
  FILE *file = fopen(getenv("SERVER_KEY"), "rb");
  if (file == NULL || fread(point, sizeof point, 1, file) != 1) fail("the server's key cannot be read", 0);
  br_ssl_client_init_full(&client, &unused_chain, NULL, 0);
  br_x509_knownkey_init_ec(&server, &(br_ec_public_key){BR_EC_secp256r1, point, sizeof point}, BR_KEYTYPE_SIGN);
  br_ssl_engine_set_x509(&client.eng, &server.vtable);
  br_ssl_engine_set_buffers_bidi(&client.eng, input, sizeof input, output, sizeof output);
  /* BearSSL asks for short records unless this field says 16 KiB. */
  if (!negotiates) client.eng.log_max_frag_len = 14;
  br_ssl_client_reset(&client, "localhost", 0);
  br_sslio_init(&io, &client.eng, receive_bytes, NULL, send_bytes, NULL);
}

void tls_read(unsigned char *bytes, size_t length) {
  check(br_sslio_read_all(&io, bytes, length));
}

void tls_write(const unsigned char *bytes, size_t length) {
  check(br_sslio_write_all(&io, bytes, length));
  check(br_sslio_flush(&io));
}
