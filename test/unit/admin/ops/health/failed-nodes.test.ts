import { expect, it } from 'vitest';
import { FailedNodes } from '../../../../../src/admin/ops/health/failed-nodes.js';

const C = { id: 3, name: 'c' };

function afterFailure() {
  const time = { ms: 0 };
  const failed = new FailedNodes({ wallMs: () => time.ms, monotonicMs: () => time.ms });
  failed.add({ ...C, message: 'EROFS\u001b[2J', remedy: 'Repair the disk.' });
  return { time, texts: (...members) => failed.findings(members).map(({ what }) => what) };
}

it('the cause of a failure is reported while the node leaves and is away, until it has returned', () => {
  const { texts } = afterFailure();
  const reported = ['c has stopped because its storage failed: EROFS?[2J.'];
  expect([texts(C), texts(), texts({ ...C, id: 4 }), texts()]).toEqual([reported, reported, [], []]);
});

it('the failure of a node that never returns is forgotten after a day', () => {
  const { time, texts } = afterFailure();
  time.ms = 86_400_000;
  expect(texts()).toEqual([]);
});
