/** The type of a body that has bytes behind one line of JSON. Base64 in JSON would halve the speed of a backup. */
export const RAW_TYPE = 'application/vnd.shoalmq.json-and-bytes';

export function joinRaw(json: object, pieces: readonly Uint8Array[]): Buffer {
  return Buffer.concat([Buffer.from(`${JSON.stringify(json)}\n`), ...pieces]);
}

export function splitRaw(body: Buffer): [json: Buffer, bytes: Buffer] {
  const end = body.indexOf('\n') + 1 || body.length;
  return [body.subarray(0, end), body.subarray(end)];
}
