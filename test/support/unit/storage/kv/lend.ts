/** Passes a copy of a frame to `receive`, and then overwrites it, as a link does that reuses its memory. */
export function lend(frame: Uint8Array, receive: (bytes: Uint8Array) => void): void {
  const bytes = new Uint8Array(frame);
  receive(bytes);
  bytes.fill(0xdb);
}
