import { randomFor } from '../../../seed.js';

/** Returns random bytes that depend only on the seed of the run, on `length` and on `name`. */
export function seededBytes(length: number, name = 'bytes'): Buffer<ArrayBuffer> {
  const random = randomFor(`${name} ${length}`);
  const bytes = Buffer.alloc(length);
  for (let at = 0; at < length; at++) bytes[at] = random.u32();
  return bytes;
}

/** Returns a cluster key in base64. Different names give different keys. */
export function seededKey(name: string): string {
  return seededBytes(32, name).toString('base64');
}
