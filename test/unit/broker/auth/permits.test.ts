import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { withPermits } from '../../../../src/broker/auth/permits.js';
import { restoreLogin, saveLogin } from '../../../../src/broker/auth/saved-login.js';
import { DROP, DROPS } from '../../../../src/common/base/metrics.js';
import { acceptAll, type Identity } from '../../../../src/common/plugin/plugin.js';
import { fileWith, startRig } from '../../../support/unit/broker/auth/chain/rig.js';

const WILL = { topic: 'door', payload: 'gone', qos: 1, retain: false };

/** Returns the hooks of a plugin that knows only its connected clients, and the state that tests change. */
function forgetfulPlugin() {
  const known = new Set<string>();
  const state = { known, isAffected: true, decision: true };
  const knows = ({ clientId }: Identity) => known.has(clientId);
  const authenticate: typeof acceptAll.authenticate = request => {
    known.add(request.clientId);
    return acceptAll.authenticate(request);
  };
  return {
    state,
    authenticator: { ...acceptAll, version: 0, authenticate, isKnown: knows },
    authorizer: {
      version: 5,
      mayPublish: knows,
      maySubscribe: knows,
      changedFor: () => state.isAffected,
      decide: () => state.decision,
    },
    observer: { disconnected: ({ clientId }: Identity) => void known.delete(clientId) },
  };
}

type Plugin = ReturnType<typeof forgetfulPlugin>;

async function start(plugin: Omit<Plugin, 'observer'>) {
  vi.stubGlobal('pluginUnderTest', plugin);
  onTestFinished(() => void vi.unstubAllGlobals());
  const rig = await startRig({ plugin: fileWith('export const hooks = pluginUnderTest;', 'plugin.mjs') });
  const backend = await rig.login();
  backend.subscribe('door');
  const will = { ...WILL, properties: { willDelayInterval: 5 } };
  const device = await rig.login('ann', undefined, { clientId: 'device', expiry: 600, will });
  const fates = () => {
    rig.broker.advance(7_000);
    return { published: backend.receive().length, dropped: rig.broker.counter(DROPS + DROP.NOT_AUTHORIZED) };
  };
  return { rig, device, fates };
}

describe('the will and the delayed message of a client that its plugin has forgotten', () => {
  const unaffected = (version: number) => (plugin: Plugin) => {
    plugin.authorizer.version = version;
    plugin.state.isAffected = false;
  };

  it.each<[string, string, (plugin: Plugin) => unknown]>([
    ['published', 'nothing has changed', () => undefined],
    ['published', 'the rules of others have changed', unaffected(6)],
    ['dropped', 'the versions have begun anew', unaffected(1)],
    ['dropped', 'its rules have changed', plugin => plugin.authorizer.version++],
    ['dropped', 'the users have changed', plugin => plugin.authenticator.version++],
    ['dropped', 'decide refuses them', plugin => (plugin.state.decision = false)],
  ])('are %s if %s', async (fate, _, change) => {
    const plugin = forgetfulPlugin();
    const { rig, device, fates } = await start(plugin);
    await rig.publish(device, '$delayed/5/door');
    device.cut();
    change(plugin);
    expect(fates()).toEqual({ published: 0, dropped: 0, [fate]: 2 });
  });
});

it('a right that is revoked before the connection ends stops the will, whatever the version', async () => {
  const plugin = forgetfulPlugin();
  const { device, fates } = await start(plugin);
  plugin.state.known.delete('device');
  device.cut();
  expect(fates()).toEqual({ published: 0, dropped: 1 });
});

it('a plugin that does not observe disconnects is always asked', async () => {
  const { observer: _, ...plugin } = forgetfulPlugin();
  const { device, fates } = await start(plugin);
  device.cut();
  plugin.state.known.delete('device');
  expect(fates()).toEqual({ published: 0, dropped: 1 });
});

it('a permit holds on another thread, if the same file has allowed the message', () => {
  const plugin = forgetfulPlugin();
  plugin.state.known.add('known');
  const holds = (clientId: string, digest: string) => {
    const identity = { tenant: 'default', user: '', clientId, attributes: {} };
    const saved = saveLogin(identity, WILL, withPermits(plugin, 'first').issuePermit!(identity, WILL));
    return withPermits(forgetfulPlugin(), digest).authorizer!.mayPublish(
      restoreLogin(identity, saved)!,
      'door',
      1,
      false,
    );
  };
  expect([holds('known', 'first'), holds('known', 'edited'), holds('other', 'first')]).toEqual([
    true,
    false,
    false,
  ]);
});
