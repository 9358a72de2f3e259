/**
 * Reads a client's WebSocket frames (RFC 6455, 5) as they arrive. MQTT gives messages no meaning [MQTT-6.0.0-2], so the
 * reader collects none: it unmasks their payload in place, and holds only an unfinished header or control frame.
 */
import { isUtf8 } from 'node:buffer';
import { NO_BYTES } from '../../../../common/base/bytes.js';

/** The status codes of close frames (7.4.1). */
export const CLOSE = {
  NORMAL: 1000,
  PROTOCOL_ERROR: 1002,
  NOT_ACCEPTABLE: 1003,
  INVALID_DATA: 1007,
  POLICY_VIOLATION: 1008,
  TOO_BIG: 1009,
  INTERNAL_ERROR: 1011,
  TRY_AGAIN_LATER: 1013,
} as const;

const [CONTINUATION, TEXT, BINARY, CLOSING, PING, PONG] = [0, 1, 2, 8, 9, 10];
const [FINAL, RESERVED, OPCODE] = [0x80, 0x70, 0x0f];
const [MASKED, LENGTH] = [0x80, 0x7f];
/** The longest payload of a control frame, and of any frame whose length takes no further bytes. */
const SHORT_BYTES_MAX = 125;
const MASK_BYTES = 4;
/** A message with more fragments is refused if they are so short on average that it consists mostly of headers. */
const TINY_FRAGMENTS_MAX = 16_384;
const TINY_BYTES = 6;

/** The parts of a frame, in their order. */
const [FIRST_BYTE, SECOND_BYTE, LONG_LENGTH, MASK, PAYLOAD] = [0, 1, 2, 3, 4];

/** The end of a client's frames. */
export interface FramesEnd {
  /** The code with which to answer. It is undefined after a close frame without one. */
  readonly code: number | undefined;
  /** The rule that the client has broken, or undefined after its close frame. */
  readonly fault: string | undefined;
}

export interface ControlSink {
  /** `data` belongs to the sink. */
  onPing(data: Buffer): void;
  onPong(data: Buffer): void;
}

export class FrameReader {
  /** Once this is set, all further input is ignored. */
  end: FramesEnd | undefined = undefined;
  readonly #messageBytesMax: number;
  #part = FIRST_BYTE;
  #firstByte = 0;
  /** The bytes that the long length or the mask still lacks. */
  #fieldBytes = 0;
  /** The bytes that the frame's payload still lacks. */
  #missingBytes = 0;
  /** The highest byte masks the next byte of the payload. */
  #mask = 0;
  /** The frames of the unfinished message, and the bytes that they have announced. */
  #fragments = 0;
  #messageBytes = 0;
  #control: Buffer = NO_BYTES;

  constructor(messageBytesMax: number) {
    this.#messageBytesMax = messageBytesMax;
  }

  /** Moves the payload of the binary frames in [start, end) to `start`, and returns its end. `words` is a view of `chunk`. */
  read(chunk: Buffer, words: DataView, start: number, end: number, sink: ControlSink): number {
    let to = start;
    let at = start;
    while (at < end && this.end === undefined) {
      if (this.#part !== PAYLOAD) this.#readHeaderByte(chunk[at++]!);
      if (this.#part !== PAYLOAD) continue;
      const count = Math.min(this.#missingBytes, end - at);
      if (this.#isControl)
        this.#unmaskBytes(chunk, at, count, this.#control, this.#control.length - this.#missingBytes);
      else {
        const done = this.#unmaskWords(words, at, count, to);
        this.#unmaskBytes(chunk, at + done, count - done, chunk, to + done);
        to += count;
      }
      at += count;
      this.#missingBytes -= count;
      if (this.#missingBytes === 0) this.#endFrame(sink);
    }
    return to;
  }

  get #isControl(): boolean {
    return (this.#firstByte & OPCODE) >= CLOSING;
  }

  #readHeaderByte(byte: number): void {
    switch (this.#part) {
      case FIRST_BYTE:
        this.#firstByte = byte;
        this.#part = SECOND_BYTE;
        return this.#checkKind(byte);
      case SECOND_BYTE:
        return this.#readShortLength(byte);
      case LONG_LENGTH:
        this.#missingBytes = this.#missingBytes * 256 + byte;
        if (--this.#fieldBytes === 0) this.#beginMask();
        return;
      default:
        this.#mask = (this.#mask << 8) | byte;
        if (--this.#fieldBytes === 0) this.#part = PAYLOAD;
    }
  }

  #checkKind(byte: number): void {
    const opcode = byte & OPCODE;
    if ((byte & RESERVED) !== 0) this.#refuse('a WebSocket frame uses an extension');
    else if (opcode === BINARY) {
      if (this.#fragments > 0) this.#refuse('a WebSocket message begins within another one');
    } else if (opcode === CONTINUATION) {
      if (this.#fragments === 0) this.#refuse('a WebSocket fragment continues no message');
    } else if (opcode === TEXT) this.#refuse('a WebSocket text frame', CLOSE.NOT_ACCEPTABLE);
    else if (opcode < CLOSING || opcode > PONG) this.#refuse('a WebSocket frame has an unknown opcode');
    else if ((byte & FINAL) === 0) this.#refuse('a WebSocket control frame is fragmented');
  }

  #readShortLength(byte: number): void {
    const length = byte & LENGTH;
    if ((byte & MASKED) === 0) this.#refuse('a WebSocket frame has no mask');
    else if (length <= SHORT_BYTES_MAX) {
      this.#missingBytes = length;
      this.#beginMask();
    } else if (this.#isControl) this.#refuse('a WebSocket control frame is too long');
    else {
      this.#part = LONG_LENGTH;
      this.#fieldBytes = length === LENGTH ? 8 : 2;
    }
  }

  #beginMask(): void {
    const length = this.#missingBytes;
    this.#part = MASK;
    this.#fieldBytes = MASK_BYTES;
    if (this.#isControl) {
      if (length > 0) this.#control = Buffer.alloc(length);
      return;
    }
    this.#messageBytes += length;
    this.#fragments++;
    if (this.#messageBytes > this.#messageBytesMax)
      this.#refuse('a WebSocket message is too big', CLOSE.TOO_BIG);
    else if (this.#fragments > TINY_FRAGMENTS_MAX && this.#messageBytes < this.#fragments * TINY_BYTES)
      this.#refuse('a WebSocket message has too many tiny fragments', CLOSE.POLICY_VIOLATION);
  }

  /** Unmasks the whole words among `count` bytes, and returns their length. `to` must not lie behind `from`. */
  #unmaskWords(words: DataView, from: number, count: number, to: number): number {
    const mask = this.#mask;
    const length = count - (count % MASK_BYTES);
    for (let done = 0; done < length; done += MASK_BYTES)
      words.setInt32(to + done, words.getInt32(from + done) ^ mask);
    return length;
  }

  #unmaskBytes(chunk: Buffer, from: number, count: number, target: Buffer, to: number): void {
    let mask = this.#mask;
    for (let done = 0; done < count; done++) {
      mask = (mask << 8) | (mask >>> 24);
      target[to + done] = chunk[from + done]! ^ mask;
    }
    this.#mask = mask;
  }

  #endFrame(sink: ControlSink): void {
    this.#part = FIRST_BYTE;
    if (!this.#isControl) {
      if ((this.#firstByte & FINAL) !== 0) this.#fragments = this.#messageBytes = 0;
      return;
    }
    const opcode = this.#firstByte & OPCODE;
    const data = this.#control;
    this.#control = NO_BYTES;
    if (opcode === PING) sink.onPing(data);
    else if (opcode === PONG) sink.onPong(data);
    else this.#readClose(data);
  }

  #readClose(data: Buffer): void {
    const code = data.length >= 2 ? data.readUInt16BE(0) : undefined;
    if (data.length > 0 && !isCloseCode(code)) this.#refuse('a WebSocket close frame has no valid code');
    else if (!isUtf8(data.subarray(2)))
      this.#refuse('the reason in a WebSocket close frame is not UTF-8', CLOSE.INVALID_DATA);
    else this.end = { code, fault: undefined };
  }

  #refuse(fault: string, code: number = CLOSE.PROTOCOL_ERROR): void {
    this.end = { code, fault };
  }
}

/** Returns the log's line for a message that was refused for its size, so that its packet has not reached the decoder. */
export function oversizeReason(messageBytesMax: number): string {
  return `a WebSocket message has more than ${messageBytesMax} bytes, which is far above limits.packetBytesMax`;
}

/** Returns whether a close frame may carry a code (7.4.2). */
function isCloseCode(code = 0): boolean {
  return (code >= 1000 && code <= 1003) || (code >= 1007 && code <= 1014) || (code >= 3000 && code <= 4999);
}
