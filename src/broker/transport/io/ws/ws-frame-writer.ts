/** Writes a server's WebSocket frames (RFC 6455, 5.2), which have no mask. Each function returns `pendingBytes`. */
import { NO_BYTES } from '../../../../common/base/bytes.js';
import type { ClientSocket } from '../../transport.js';
import { COPIED_BYTES_MAX, WriteBuffers } from '../../write-buffers.js';

/** The first bytes of frames that end their message. */
export const FRAME = { CONTINUATION: 0x80, BINARY: 0x82, CLOSE: 0x88, PING: 0x89, PONG: 0x8a } as const;
const FINAL = 0x80;
const SHORT_BYTES_MAX = 125;
const [MEDIUM_LENGTH, LONG_LENGTH] = [126, 127];
/** A longer payload costs less as a part of its own than as a copy behind its header. */
const JOINED_BYTES_MAX = 16 * 1024;

const BUFFERS = new WriteBuffers();

function headerBytesFor(length: number): number {
  return length <= SHORT_BYTES_MAX ? 2 : length <= 0xffff ? 4 : 10;
}

/** Returns the offset behind the header. */
function writeHeader(target: Buffer, at: number, firstByte: number, length: number): number {
  const end = at + headerBytesFor(length);
  target[at] = firstByte;
  target[at + 1] = length <= SHORT_BYTES_MAX ? length : length <= 0xffff ? MEDIUM_LENGTH : LONG_LENGTH;
  for (let to = end - 1, rest = length; to > at + 1; to--, rest >>>= 8) target[to] = rest;
  return end;
}

export function writeFrame(socket: ClientSocket, firstByte: number, payload: Buffer): number {
  const { length } = payload;
  const frameBytes = headerBytesFor(length) + length;
  // TLS would join the parts itself.
  if (frameBytes > COPIED_BYTES_MAX || (length > JOINED_BYTES_MAX && socket.sliceBytes === undefined))
    return writeParts(socket, firstByte, [payload]);
  const buffer = BUFFERS.take(frameBytes);
  buffer.bytes.set(payload, writeHeader(buffer.bytes, 0, firstByte, length));
  const pendingBytes = socket.write(buffer.bytes);
  if (pendingBytes === 0) BUFFERS.give(buffer);
  return pendingBytes;
}

/** Writes one frame, without copying its payload. */
export function writeParts(socket: ClientSocket, firstByte: number, parts: readonly Buffer[]): number {
  let length = 0;
  for (const part of parts) length += part.length;
  const header = BUFFERS.take(headerBytesFor(length));
  writeHeader(header.bytes, 0, firstByte, length);
  const pendingBytes = socket.writev!([header.bytes, ...parts]);
  if (pendingBytes === 0) BUFFERS.give(header);
  return pendingBytes;
}

/** Writes binary messages together. The first may continue an earlier frame, and the last may be unfinished. */
export function writeFrames(
  socket: ClientSocket,
  messages: readonly Buffer[],
  continues: boolean,
  finishes: boolean,
): number {
  const frames = Buffer.allocUnsafe(
    messages.reduce((sum, { length }) => sum + headerBytesFor(length) + length, 0),
  );
  let at = 0;
  for (const [index, message] of messages.entries()) {
    const kind = index === 0 && continues ? FRAME.CONTINUATION : FRAME.BINARY;
    const isFinal = finishes || index < messages.length - 1;
    at = writeHeader(frames, at, isFinal ? kind : kind & ~FINAL, message.length);
    at += message.copy(frames, at);
  }
  return socket.write(frames);
}

/** Returns the payload of a close frame (5.5.1). The reason must fit into a control frame. */
export function closePayload(code: number | undefined, reason = ''): Buffer {
  return code === undefined ? NO_BYTES : Buffer.concat([Buffer.of(code >> 8, code), Buffer.from(reason)]);
}
