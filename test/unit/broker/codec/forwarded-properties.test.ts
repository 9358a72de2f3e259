import { expect, it } from 'vitest';
import { PublishView } from '../../../../src/broker/codec/publish-view.js';

const PROPERTIES = { expiry: '0200000e10', alias: '230001', format: '0100', type: '03000161' };
type Name = keyof typeof PROPERTIES;

/** Returns all sequences of distinct names. */
function ordersOf(names: readonly Name[]): Name[][] {
  const longer = names.flatMap(name =>
    ordersOf(names.filter(other => other !== name)).map(rest => [name, ...rest]),
  );
  return [[], ...longer];
}

const bytesOf = (names: readonly Name[]) => Buffer.from(names.map(name => PROPERTIES[name]).join(''), 'hex');

it('a PUBLISH forwards all properties but its alias and its expiry, in any order', () => {
  for (const order of ordersOf(['expiry', 'alias', 'format', 'type'])) {
    const block = bytesOf(order);
    const packet = Buffer.from([0x30, block.length + 5, 0, 1, 0x61, block.length, ...block, 0x78]);
    const view = new PublishView();
    expect(view.read(5, packet, 0, 2, packet.length)).toBeNull();
    const wanted = bytesOf(order.filter(name => name !== 'expiry' && name !== 'alias'));
    expect(view.forwardedEnd - view.forwardedStart, order.join()).toBe(wanted.length);
    expect(view.forwardedBuffer.subarray(view.forwardedStart, view.forwardedEnd)).toEqual(wanted);
  }
});
