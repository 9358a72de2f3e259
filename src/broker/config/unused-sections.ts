/** Finds the sections that have keys, but no effect, because nothing has switched them on. */
import type { Config } from './schema.js';

interface Switch {
  /** The sections or keys that depend on the switch. */
  readonly needing: readonly string[];
  /** An operator who has set this key has switched them off on purpose. */
  readonly key: string;
  readonly isOn: boolean;
  readonly remedy: string;
}

function switchesOf({ listeners, cluster, events, bridges, admin }: Config): Switch[] {
  const hasWebhook = events.webhook.url !== undefined;
  return [
    ...(['tls', 'wss'] as const).map(name => ({
      needing: [`listeners.${name}`],
      key: `listeners.${name}.enabled`,
      isOn: listeners[name].enabled,
      remedy: `listeners.${name} is closed; set listeners.${name}.enabled to true`,
    })),
    {
      needing: ['cluster', 'rpc'],
      key: 'cluster.enabled',
      isOn: cluster.enabled === true,
      remedy: 'the node is in no cluster; set cluster.seeds, or cluster.enabled to true',
    },
    {
      needing: ['events.webhook'],
      key: 'events.webhook.url',
      isOn: hasWebhook,
      remedy: 'there is no webhook; set events.webhook.url',
    },
    {
      needing: ['events.names'],
      key: 'events.sys',
      isOn: events.sys || hasWebhook,
      remedy: 'events are off; set events.sys to true, or events.webhook.url',
    },
    {
      needing: ['admin.oidc'],
      key: 'admin.oidc.issuer',
      isOn: admin.oidc.issuer !== undefined,
      remedy: 'single sign-on is off; set admin.oidc.issuer',
    },
    ...Object.entries(bridges).map(([name, { notifications }]) => ({
      needing: [`bridges.${name}.notificationTopic`],
      key: `bridges.${name}.notifications`,
      isOn: notifications !== 'off',
      remedy: `the bridge publishes no notifications; set bridges.${name}.notifications to local or both`,
    })),
  ];
}

/**
 * Returns a warning for each section that is off only by default.
 *
 * @param given the keys that the operator has set.
 * @param changed those of them whose values differ from their defaults.
 */
export function unusedSections(
  config: Config,
  given: ReadonlySet<string>,
  changed: readonly string[],
): string[] {
  return switchesOf(config).flatMap(({ needing, key, isOn, remedy }) => {
    const unused = changed.filter(one => needing.some(section => `${one}.`.startsWith(`${section}.`)));
    if (isOn || given.has(key) || unused.length === 0) return [];
    return [`${unused.join(', ')} ${unused.length === 1 ? 'has' : 'have'} no effect, because ${remedy}`];
  });
}
