import type { TransferHandler } from '../../../../../../src/storage/store/transfer/handler.js';

/** Sends a request to a store, and runs the stores of `world` until it answers. */
export function answerOf(
  handler: TransferHandler,
  request: Uint8Array,
  world: { settle(): void; pass(ms: number): void },
): Buffer {
  let answer: Buffer | undefined;
  handler.request(Buffer.from(request), bytes => {
    answer = Buffer.from(bytes);
  });
  if (answer === undefined) world.settle();
  while (answer === undefined) {
    world.pass(100);
    handler.expire();
  }
  return answer;
}
