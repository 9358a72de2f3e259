/** Reads and adds the JSON field by which a device of MQTT 3 refers to a request. */

/** Returns an id as text. A larger number than 2^53 is no id, because it has lost its last digits. */
export function idOf(value: unknown): string | undefined {
  return typeof value === 'string' || Number.isSafeInteger(value) ? String(value) : undefined;
}

/** Adds a first field to a JSON object. All other bytes stay, because encoding them again could change numbers. */
export function withField(object: Buffer, name: string, value: string): Buffer {
  const start = object.indexOf('{') + 1;
  const separator = object.includes('"') ? ',' : '';
  const field = `${JSON.stringify(name)}:${JSON.stringify(value)}${separator}`;
  return Buffer.concat([object.subarray(0, start), Buffer.from(field), object.subarray(start)]);
}
