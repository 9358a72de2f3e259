import { expect, it } from 'vitest';
import { HiddenInput } from '../../../../src/broker/transport/hidden-input.js';

const LIMIT = 3200;

function socketsOf(...names: string[]) {
  const input = new HiddenInput();
  const events: string[] = [];
  const sockets = Object.fromEntries(
    names.map(name => [
      name,
      {
        hiddenBytesMax: 1000,
        largestMessageBytes: 0,
        ping: () => events.push(`ping ${name}`),
        closeForMemory: () => events.push(`close ${name}`),
      },
    ]),
  );
  for (const socket of Object.values(sockets)) input.add(socket);
  /** Returns what a measurement does to the sockets. */
  const measure = (bytes: number, isExhausted = false, freeBytes = 0) => {
    input.onMeasured(bytes, LIMIT, freeBytes, isExhausted);
    return events.splice(0);
  };
  measure(0);
  return { input, sockets, measure };
}

it('pings only when the memory has grown, and no client that still owes an answer', () => {
  const { input, sockets, measure } = socketsOf('idle', 'uploading');
  expect([measure(99), measure(100), measure(150)]).toEqual([[], ['ping idle', 'ping uploading'], []]);
  input.heard(sockets.idle);
  expect([measure(20), measure(120)]).toEqual([[], ['ping idle']]);
});

it('pings nobody while the free memory exceeds the hidden input', () => {
  const { measure } = socketsOf('idle');
  expect([measure(1000, false, 1500), measure(1300, false, 1200)]).toEqual([[], ['ping idle']]);
});

it('closes the clients that stay silent before those whose answers may be under way', () => {
  const { input, sockets, measure } = socketsOf('near', 'far', 'uploading');
  measure(200);
  for (const name of ['near', 'far']) input.heard(sockets[name]);
  measure(400);
  input.heard(sockets.near);
  expect([measure(450, true), measure(450, true)]).toEqual([['close uploading'], ['close far']]);
  expect(input.bytesMax).toBe(1000);
});

it('closes the senders of large messages and then the newest clients if all answer', () => {
  const { sockets, measure } = socketsOf('camera', 'old', 'newer', 'newest');
  sockets.camera.largestMessageBytes = 1_000_000;
  sockets.old.largestMessageBytes = 2000;
  expect([measure(500, true), measure(500, true)]).toEqual([['close camera'], ['close newest']]);
});

it('closes nobody if something else has filled the memory', () => {
  const { measure } = socketsOf('idle');
  measure(399);
  expect(measure(399, true)).toEqual([]);
});
