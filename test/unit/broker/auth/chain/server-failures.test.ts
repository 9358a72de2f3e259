import { expect, it } from 'vitest';
import { $, serve, startRig } from '../../../../support/unit/broker/auth/chain/rig.js';

/** Returns a function that logs a user in, and says how the source has judged the server's status. */
async function startJudge(sourceOf: (url: string) => object, body: object, password = 'pw') {
  let answer: unknown;
  const rig = await startRig({ login: [sourceOf((await serve(() => answer)).url)] });
  const [{ server }] = rig.auth.servers.values();
  return async (user: string, status: number, afterSeconds = 0) => {
    answer = status === 200 ? body : status;
    rig.broker.monotonicMs += afterSeconds * 1_000;
    await rig.login(user, password);
    const { failure } = server.takeOutcomes();
    return failure && (failure.isMild ? 'mild' : 'severe');
  };
}

it("takes one client's errors for an outage only if other clients or earlier answers confirm it", async () => {
  const judge = await startJudge(url => ({ kind: 'http', url: `${url}/${$('username')}`, cacheSeconds: 0 }), {
    result: 'allow',
  });
  for (let round = 0; round < 3; round++) expect(await judge('bad', 500)).toBe('mild');
  expect([await judge('ann', 500), await judge('bob', 500)]).toEqual(['mild', 'severe']);
  expect([await judge('ann', 200), await judge('bad', 500)]).toEqual([undefined, 'mild']);
  expect([await judge('ann', 500), await judge('bad', 502)]).toEqual(['severe', 'severe']);
});

it('takes the failure of a key set for an outage only without a usable copy', async () => {
  const token = [{ alg: 'RS256' }, {}, {}].map(part =>
    Buffer.from(JSON.stringify(part)).toString('base64url'),
  );
  const judge = await startJudge(jwksUrl => ({ kind: 'jwt', jwksUrl }), { keys: [] }, token.join('.'));
  expect([await judge('ann', 200), await judge('ann', 503, 300)]).toEqual([undefined, 'mild']);
  const withoutCopy = await startJudge(jwksUrl => ({ kind: 'jwt', jwksUrl }), {}, token.join('.'));
  expect(await withoutCopy('ann', 503)).toBe('severe');
});
