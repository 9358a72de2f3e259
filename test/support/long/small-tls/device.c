/*
 * An MQTT 3.1.1 device that continues its session, subscribes unless FILTER is "-", and prints the topics of COUNT messages.
 *
 *     device PORT NEGOTIATES CLIENT_ID FILTER COUNT [IDENTITY KEY]
 */
#include "device.h"
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CONNECT = 0x10, CONNACK = 0x20, PUBLISH = 0x30, PUBACK = 0x40, SUBSCRIBE = 0x82, DISCONNECT = 0xe0 };

void fail(const char *what, int code) {
  fprintf(stderr, "%s (%d)\n", what, code);
  exit(1);
}

/* Sends a packet whose body is `head`, then `text` with its length, then `zeroes` null bytes. */
static void send_packet(int type, const char *head, size_t head_length, const char *text, size_t zeroes) {
  size_t text_length = strlen(text), length = head_length + 2 + text_length + zeroes;
  if (length > 127) fail("the text is too long", (int)length);
  unsigned char packet[129] = {type, length};
  memcpy(packet + 2, head, head_length);
  packet[3 + head_length] = text_length;
  memcpy(packet + 4 + head_length, text, text_length);
  tls_write(packet, 2 + length);
}

/* Returns the first byte of the next packet. */
static int read_packet(unsigned char body[BUFFER_BYTES]) {
  unsigned char first, byte = 0x80;
  size_t length = 0;
  tls_read(&first, 1);
  for (int shift = 0; byte & 0x80; shift += 7) {
    tls_read(&byte, 1);
    length |= (size_t)(byte & 0x7f) << shift;
  }
  if (length > BUFFER_BYTES) fail("a packet is too large", (int)length);
  tls_read(body, length);
  return first;
}

int main(int argc, char **argv) {
  if (argc != 6 && argc != 8) fail("the number of arguments is wrong", argc);
  struct sockaddr_in broker = {AF_INET, htons(atoi(argv[1])), {htonl(INADDR_LOOPBACK)}, {0}};
  int fd = socket(AF_INET, SOCK_STREAM, 0);
  if (connect(fd, (struct sockaddr *)&broker, sizeof broker) != 0) fail("the broker is not reached", 0);
  tls_open(fd, atoi(argv[2]), argc == 8 ? argv[6] : NULL, argc == 8 ? argv[7] : NULL);

  unsigned char body[BUFFER_BYTES];
  send_packet(CONNECT, "\0\4MQTT\4\0\4\260", 10, argv[3], 0);
  if (read_packet(body) != CONNACK || body[1] != 0) fail("the device is refused", body[1]);
  if (strcmp(argv[4], "-") != 0) send_packet(SUBSCRIBE, "\0\1", 2, argv[4], 1);
  for (int left = atoi(argv[5]); left > 0;) {
    int first = read_packet(body);
    if ((first & 0xf0) != PUBLISH) continue;
    int length = body[0] << 8 | body[1];
    printf("%.*s\n", length, body + 2);
    if (first & 6) tls_write((unsigned char[]){PUBACK, 2, body[2 + length], body[3 + length]}, 4);
    left--;
  }
  tls_write((unsigned char[]){DISCONNECT, 0}, 2);
  return 0;
}
