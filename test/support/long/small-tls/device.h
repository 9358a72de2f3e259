/* The TLS library of a device with 2 kB for a record. Each function ends the program with 1 if it fails. */
#include <stddef.h>

#define BUFFER_BYTES 2048

/* With `negotiates`, the device asks for short records (RFC 6066, section 4). `identity` and `key` may be NULL. */
void tls_open(int fd, int negotiates, const char *identity, const char *key);
void tls_read(unsigned char *bytes, size_t length);
void tls_write(const unsigned char *bytes, size_t length);

void fail(const char *what, int code);
