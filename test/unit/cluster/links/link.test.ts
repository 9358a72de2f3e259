import { expect, it } from 'vitest';
import { Link } from '../../../../src/cluster/links/link.js';
import { heldBytes } from '../../../support/unit/common/base/held-bytes.js';

function linkWith(frameBytes: number): Link {
  const link = new Link({ onFrame() {}, onDrained() {}, onDirty() {} }, 1, 1, 1, 1024);
  link.send(Buffer.alloc(frameBytes), 0, frameBytes);
  return link;
}

it('frees a large frame when it is acknowledged', () => {
  const { outgoing } = linkWith(500_000);
  outgoing.acknowledge(outgoing.nextWrite()!.length);
  expect(heldBytes(outgoing)).toBe(0);
});

it('takes further frames behind the largest MQTT packet', { tags: 'long' }, () => {
  const link = linkWith(268_435_460);
  link.send(Buffer.alloc(1), 0, 1);
  expect(link.isOverfull).toBe(false);
});
