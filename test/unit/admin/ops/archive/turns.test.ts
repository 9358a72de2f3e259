import { expect, it } from 'vitest';
import { QueryTurns } from '../../../../../src/admin/ops/archive/turns.js';

it("answers a tenant while another one's queries fill all of its places and its queue", async () => {
  const turns = new QueryTurns();
  const { signal } = new AbortController();
  let release!: () => void;
  const held = new Promise<void>(resolve => (release = resolve));
  const noisy = Array.from({ length: 100 }, () => turns.run('noisy', signal, () => held));
  expect(await turns.run('quiet', signal, async () => 1)).toEqual({ status: 200, body: 1 });
  release();
  expect((await Promise.all(noisy)).filter(({ status }) => status === 200)).toHaveLength(34);
});
