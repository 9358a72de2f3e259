/** Returns the size of the buffers that the fields and collections of `root` keep alive. It sees no closures and no #fields. */
export function heldBytes(root: object, ...except: object[]): number {
  const found = new Set<object>([root]);
  let bytes = 0;
  for (const one of found) {
    if (except.includes(one)) continue;
    if (one instanceof ArrayBuffer) bytes += one.byteLength;
    else if (ArrayBuffer.isView(one)) found.add(one.buffer);
    else
      for (const value of one instanceof Map || one instanceof Set ? one : Object.values(one))
        if (typeof value === 'object' && value !== null) found.add(value);
  }
  return bytes;
}
