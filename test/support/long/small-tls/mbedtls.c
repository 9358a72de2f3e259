/* Debian compiles mbedTLS with buffers of 16 KiB, so this file refuses what a build with 2 KiB could not take. */
#include "device.h"
#include <mbedtls/ssl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

static mbedtls_ssl_context ssl;
static mbedtls_ssl_config config;
static mbedtls_x509_crt authority;
static int socket_fd;

static int give_random(void *unused, unsigned char *bytes, size_t length) {
  return getrandom(bytes, length, 0) == (ssize_t)length ? 0 : -1;
}

static int send_bytes(void *unused, const unsigned char *bytes, size_t length) {
  return write(socket_fd, bytes, length);
}

/* mbedTLS asks for a record's header, and then for exactly the rest of it. */
static int receive_bytes(void *unused, unsigned char *bytes, size_t length) {
  if (length > BUFFER_BYTES) fail("a record is too large", (int)length);
  return read(socket_fd, bytes, length);
}

void tls_open(int fd, int negotiates, const char *identity, const char *key) {
  socket_fd = fd;
  mbedtls_ssl_init(&ssl);
  mbedtls_ssl_config_init(&config);
  mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT);
  /* With the file of an authority in TRUSTED, the device checks the certificate against the broker's address. */
  const char *trusted = getenv("TRUSTED");
  if (trusted != NULL && mbedtls_x509_crt_parse_file(&authority, trusted) != 0) fail("the authority cannot be read", 0);
  mbedtls_ssl_conf_ca_chain(&config, &authority, NULL);
  mbedtls_ssl_conf_authmode(&config, trusted == NULL ? MBEDTLS_SSL_VERIFY_NONE : MBEDTLS_SSL_VERIFY_REQUIRED);
  mbedtls_ssl_conf_rng(&config, give_random, NULL);
  if (negotiates) mbedtls_ssl_conf_max_frag_len(&config, MBEDTLS_SSL_MAX_FRAG_LEN_1024);
  if (identity != NULL)
    mbedtls_ssl_conf_psk(&config, (const unsigned char *)key, strlen(key), (const unsigned char *)identity, strlen(identity));
  mbedtls_ssl_set_bio(&ssl, NULL, send_bytes, receive_bytes, NULL);
  int status = mbedtls_ssl_setup(&ssl, &config);
  if (status == 0) status = mbedtls_ssl_set_hostname(&ssl, trusted == NULL ? "localhost" : "127.0.0.1");
  if (status == 0) status = mbedtls_ssl_handshake(&ssl);
  if (status != 0) fail("the handshake has failed", status);
}

void tls_read(unsigned char *bytes, size_t length) {
  for (size_t at = 0; at < length;) {
    int count = mbedtls_ssl_read(&ssl, bytes + at, length - at);
    if (count <= 0) fail("a read has failed", count);
    at += count;
  }
}

void tls_write(const unsigned char *bytes, size_t length) {
  int count = mbedtls_ssl_write(&ssl, bytes, length);
  if (count != (int)length) fail("a write has failed", count);
}
