/** A client and the broker agree on these in CONNECT and CONNACK, and MQTT cannot change them afterwards. */
export const AGREED_LIMITS = [
  'packetBytesMax',
  'keepAliveSecondsMax',
  'inflightInboundMax',
  'inflightOutboundMax',
  'topicAliasMax',
  'qosMax',
  'sessionExpirySecondsMax',
] as const;
export const AGREED_FEATURES = [
  'retain',
  'wildcards',
  'sharedSubscriptions',
  'subscriptionIdentifiers',
] as const;

const AGREED_KEYS: ReadonlySet<string> = new Set([
  ...AGREED_LIMITS.map(name => `limits.${name}`),
  ...AGREED_FEATURES.map(name => `features.${name}`),
  'limits.keepAliveSecondsDefault',
]);

/** Returns whether a connected client may keep the old value of a key until its next CONNECT. */
export function isAgreedAtConnect(key: string): boolean {
  return AGREED_KEYS.has(key);
}
