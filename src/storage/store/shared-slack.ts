/** The stores of a node tell each other their slack (kv/replicated/spare-space.ts), because all groups share one disk. */

/** The slack of each store in shared memory, and the place of one store in it. */
export interface SlackSlot {
  readonly values: BigInt64Array;
  readonly index: number;
}

export function slackValues(stores: number): BigInt64Array {
  return new BigInt64Array(new SharedArrayBuffer(stores * BigInt64Array.BYTES_PER_ELEMENT));
}

/** Publishes a store's slack, and returns the sum of the other stores. */
export function exchangeSlack(ownBytes: number, { values, index }: SlackSlot): number {
  Atomics.store(values, index, BigInt(ownBytes));
  let othersBytes = 0;
  for (const at of values.keys()) if (at !== index) othersBytes += Number(Atomics.load(values, at));
  return othersBytes;
}
