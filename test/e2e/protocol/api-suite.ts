import { describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import type { Broker } from '../../support/e2e/broker.js';
import { attempt, connackCode, connect, unique } from '../../support/e2e/client/client.js';
import { expectNoWill } from '../../support/e2e/protocol/markers.js';
import { watcher } from '../../support/e2e/protocol/sessions.js';

const BANNED = 0x8a;
const NOT_AUTHORIZED_V3 = 5;
const ADMINISTRATIVE_ACTION = 0x98;

export function apiSuite(broker: Broker): void {
  const api = new ApiClient(broker);

  describe('a ban', () => {
    it.each(['clientId', 'user'])(
      'of a %s disconnects the client without its will, and refuses it until it is removed',
      async kind => {
        const [who, topic] = [unique('banned/'), unique('w')];
        const name = kind === 'user' ? { username: who } : { clientId: who };
        const watching = await watcher(broker, topic);
        const client = await connect(broker, {
          version: 5,
          ...name,
          will: { topic, payload: 'bye', qos: 1 },
        });
        expect(await api.status('POST /api/v1/bans', { kind, who })).toBe(200);
        await client.expect('disconnect', { reasonCode: ADMINISTRATIVE_ACTION });
        await expectNoWill(broker, watching, topic);
        expect(connackCode(await attempt(broker, { version: 5, ...name }))).toBe(BANNED);
        expect(connackCode(await attempt(broker, { version: 4, ...name }))).toBe(NOT_AUTHORIZED_V3);
        expect(await api.status('POST /api/v1/bans', { kind, who })).toBe(409);
        const removal = `DELETE /api/v1/bans/${kind}/${encodeURIComponent(who)}`;
        expect([await api.status(removal), await api.status(removal)]).toEqual([204, 404]);
        await connect(broker, name);
      },
    );

    it('is listed page by page', async () => {
      const own = await api.newKey(unique('k'), 'administrator', unique('t'));
      for (const who of ['c', 'a', 'b']) await own.send('POST /api/v1/bans', { kind: 'user', who });
      const { items, cursor } = (await own.send('GET /api/v1/bans?limit=2')).body;
      expect(items).toMatchObject([{ who: 'a' }, { who: 'b' }]);
      expect((await own.send(`GET /api/v1/bans?limit=1&cursor=${cursor}`)).body).toEqual({
        items: [expect.objectContaining({ who: 'c' })],
      });
    });

    it("by a tenant's key concerns only that tenant", async () => {
      const [tenant, who] = [unique('t'), unique('c')];
      const own = await api.newKey(unique('k'), 'administrator', tenant);
      await api.send('POST /api/v1/bans', { kind: 'user', who });
      expect(await own.status('POST /api/v1/bans', { kind: 'address', who: '127.1.2.3/8' })).toBe(200);
      expect((await own.send('GET /api/v1/bans')).body.items).toMatchObject([{ who: '127.0.0.0/8', tenant }]);
      expect(await own.status(`DELETE /api/v1/bans/user/${who}`)).toBe(404);
      await connect(broker);
    });
  });

  it('the dashboard logs in by a link, and out again', async () => {
    const viewer = await api.newKey(unique('k'), 'viewer');
    const code = (await viewer.send('POST /api/v1/login-links')).body.path.split('=')[1];
    const foreign = new ApiClient(broker, { 'Sec-Fetch-Site': 'cross-site' });
    expect(await foreign.status('POST /api/v1/session', { code })).toBe(403);
    const { headers, body } = await new ApiClient(broker, {}).send('POST /api/v1/session', { code });
    const Cookie = headers['set-cookie']![0].split(';')[0];
    const page = new ApiClient(broker, { Cookie, 'X-CSRF-Token': body.csrfToken });
    expect((await page.send('GET /api/v1/session')).body).toMatchObject({ role: 'viewer' });
    expect(await new ApiClient(broker, { Cookie }).status('GET /api/v1/bans')).toBe(401);
    expect(await page.status('POST /api/v1/login-links')).toBe(403);
    expect([await page.status('DELETE /api/v1/session'), await page.status('GET /api/v1/session')]).toEqual([
      204, 401,
    ]);
  });
}
