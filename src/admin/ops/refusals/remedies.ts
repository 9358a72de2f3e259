import { ruleLine, type TypedRule } from '../../../broker/auth/chain/rule-lines.js';
import { REASON } from '../../../broker/codec/codec.js';
import type { RefusalGroup, RefusalKind, RefusedClient } from '../../../common/clients/refusals.js';
import { DENY_RULE } from '../../../common/clients/words.js';
import { LOSS_REMEDIES } from '../../../common/contract/drops.js';

const SEE_STATUS = 'Run "shoalmq status" to see what the cluster lacks. The client can try again.';
const switchedOff = (key: string) =>
  `Let the client do without it, or set features.${key} for the node or the tenant.`;
const BAD_PACKET =
  "Check that the client speaks MQTT, and uses TLS or WebSocket only where the port does. If a proxy sends PROXY headers, set the listener's proxyProtocol.";
const BAD_PACKET_IN_SESSION =
  'The client has logged in, and has then sent a packet that MQTT forbids. Correct the client, or update its MQTT library.';
const BAD_TOPIC = 'Correct the topic, or raise limits.topicBytesMax, topicLevelsMax or topicLevelBytesMax.';
const REVOKED =
  'Give the device a new certificate. If you have revoked this one because it was stolen, nothing needs to be done.';
const WEAK_CERTIFICATE =
  "Give the device a certificate with an RSA key of at least 2,048 bits or an elliptic curve, signed with SHA-256. Until then, lower OpenSSL's security level in the listener's key ciphers: DEFAULT:@SECLEVEL=1 admits keys of 1,024 bits, and DEFAULT:@SECLEVEL=0 also SHA-1.";
const DENIED =
  'Correct the topic in the client, or change the rules. If a deny rule is for all tenants, no allow rule of a tenant overrides it.';
const ELSEWHERE = 'Let the client connect to another node.';
const CHECK_SERVER = 'Check that the server runs, and that the source has its address and login.';
const OWN_CERTIFICATE = "Give the client a certificate from an authority of the listener's caFile";

/** These causes have their reason in a detail, such as OpenSSL's verdict on the client's certificate. */
const BY_DETAIL: readonly (readonly [RegExp, string])[] = [
  [/the token has expired\)$/, 'Let the client fetch a new token for each connection.'],
  [/is not accepted \(CERT_REVOKED\)$/, REVOKED],
  [/is not accepted \(.*too (weak|small)\)$/, WEAK_CERTIFICATE],
  // Node.js keeps only this code if it has closed the socket itself.
  [
    /is not accepted \(UNSPECIFIED\)$/,
    `Run "openssl verify -auth_level 2" on the certificate to see the cause. If it is too weak: ${WEAK_CERTIFICATE}`,
  ],
  [
    /is not accepted \(CERT_(HAS_EXPIRED|NOT_YET_VALID)\)$/,
    "Give the device a new certificate, or correct the node's clock.",
  ],
  [
    /is not accepted \(\w*CRL\w*\)$/,
    "Put a current revocation list of each authority in the client's chain into the listener's crlFile.",
  ],
  [
    /certificate is not accepted \(/,
    `${OWN_CERTIFICATE}, or add the authorities of its certificate to the listener's caFile.`,
  ],
];

/** These causes share their reason code with others, or have none. A detail in parentheses is not searched. */
const BY_CAUSE: readonly (readonly [RegExp, string])[] = [
  [
    /^an internal error/,
    'This is a bug in ShoalMQ. Please report it, with the line of the log that names the error.',
  ],
  [/^anonymous clients/, 'Give the client a user name and a password, or set auth.anonymous.'],
  [/^the login server|^the rights cannot/, CHECK_SERVER],
  [
    /^too many clients are being auth/,
    'Let the clients retry after a random delay, or raise limits.authQueueMax.',
  ],
  [/^logins are required/, 'Let the client connect again with a user name and a password.'],
  [/^the source of the login/, 'Let the client connect again with a login that the present sources know.'],
  [/has been revoked$/, 'Give the client a new certificate or key.'],
  [/origin .* is not allowed/, "If the page is yours, add its origin to the listener's key origins."],
  [/login has expired/, 'Let the client connect with a new token.'],
  [
    /belongs to another user$/,
    'Give the client an id of its own. If the device has a new user, run "shoalmq clients pass-sessions --from OLD --to NEW", which keeps its queue, or discard its session with End session on its page or "shoalmq clients kick ID --end-session". Ban the old user first if it keeps reconnecting. If your user names change regularly, set features.takeoverByOtherUsers.',
  ],
  [/^another user is opening/, 'Let the client try again. If this lasts, give it an id of its own.'],
  [
    /may not take the jobs/,
    'If the client is a worker, give its user both rules that are named beside it, and let it subscribe again. In an ACL file, such a rule begins with "topic read".',
  ],
  [/is banned$/, 'If the ban is a mistake, end it in the dashboard or with "shoalmq ban remove".'],
  [
    /tenant is suspended/,
    'If the tenant may go on, resume it in the dashboard or with "shoalmq tenants resume".',
  ],
  [/tenant is being deleted/, 'Wait until the deletion has ended, and then add the user again.'],
  [/settings have changed/, 'Let the client connect again.'],
  [/^the will is too large/, 'Let the client send a smaller will, or raise limits.willBytesMax.'],
  [
    /^too many subscriptions/,
    'Raise limits.subscriptionsPerSessionMax or, for a shared group, limits.sharedGroupMembersMax.',
  ],
  [/limit of retained messages/, LOSS_REMEDIES.retain_limit!],
  [/delayed messages have no room/, LOSS_REMEDIES.delayed_limit!],
  [
    /\bquotas\./,
    'Raise that quota in the dashboard or with "shoalmq tenants set", or let the tenant use less.',
  ],
  [
    /connectTimeoutMs/,
    'Check that the client sends CONNECT at once, and that the sources of logins answer in time.',
  ],
  [
    /have not logged in hold/,
    'Look for clients that leave their handshakes unfinished, or give the node more memory.',
  ],
  [
    /without waiting for the CONNACK/,
    'Let the client wait for the CONNACK, or raise limits.connectBytesMax.',
  ],
  [
    /larger than limits.connectBytesMax/,
    'Let the client send a smaller CONNECT, or raise limits.connectBytesMax.',
  ],
  [/memory/, 'Give the node more memory, and raise node.memoryBytesMax if you have set it. Or add a node.'],
  [
    /queue is full/,
    'Find the receiver with "shoalmq clients list --largest-queues", and run "shoalmq status".',
  ],
  [/\$delayed/, 'Publish to $delayed/SECONDS/TOPIC.'],
  [/plugin|^authentication is not possible/, "Check the plugin, and look for its errors in the node's log."],
  [/PROXY header/, "Let the client connect through the proxy, or set the listener's proxyProtocol to false."],
  [
    /^the TLS.*(not return a|has no) certificate$/,
    `${OWN_CERTIFICATE}, or set the listener's clientCertificate to optional.`,
  ],
  [/has no common name$/, "Give the client a certificate with a common name, which becomes its user's name."],
  [/^the TLS.* the identity "/, "Give the client an identity and its key from the listener's pskFile."],
  [
    /^the TLS.*unsupported protocol$/,
    "Let the client use a version of TLS between the listener's tlsVersionMin and tlsVersionMax, or widen that range. A version below 1.2 also needs DEFAULT:@SECLEVEL=0 in the key ciphers.",
  ],
  [/^the TLS.*no shared cipher$/, "Add one of the client's ciphers to the listener's key ciphers."],
  [
    /TLS/,
    'Check that the client and the port both use TLS, and that each trusts the certificate of the other.',
  ],
];

const BY_CODE: Readonly<Record<number, string>> = {
  [REASON.malformedPacket]: BAD_PACKET,
  [REASON.protocolError]: BAD_PACKET,
  [REASON.unsupportedProtocolVersion]:
    'Let the client use a version of MQTT that is switched on, or set features.mqtt31, mqtt311 or mqtt5.',
  [REASON.clientIdentifierNotValid]: 'Give the client another id, within limits.clientIdBytesMax.',
  [REASON.badUserNameOrPassword]:
    "Correct the client's user name and password, or set them in the source of logins. A tenant's stored user logs in as TENANT/USER.",
  [REASON.badAuthenticationMethod]:
    'Let the client log in with a password, or with a method that a source of logins has.',
  [REASON.topicFilterInvalid]:
    'Correct the filter. A + or # must be a whole level, # must come last, and a queue must exist. For a long filter, raise limits.topicBytesMax, topicLevelsMax or topicLevelBytesMax.',
  [REASON.topicNameInvalid]: BAD_TOPIC,
  [REASON.topicAliasInvalid]: 'Let the client use fewer topic aliases, or raise limits.topicAliasMax.',
  [REASON.packetTooLarge]: 'Let the client send smaller packets, or raise limits.packetBytesMax.',
  [REASON.quotaExceeded]:
    'Raise that limit, or let the clients use less. "shoalmq config-keys" lists the limits.',
  [REASON.payloadFormatInvalid]: 'Let the client send UTF-8, or leave out the Payload Format Indicator.',
  [REASON.qosNotSupported]: 'Let the client use a lower QoS, or raise limits.qosMax.',
  [REASON.connectionRateExceeded]:
    'Let the clients retry after a random delay, or raise limits.connectRatePerSecondMax.',
  [REASON.useAnotherServer]: ELSEWHERE,
  [REASON.serverMoved]: ELSEWHERE,
  [REASON.retainNotSupported]: switchedOff('retain'),
  [REASON.sharedSubscriptionsNotSupported]: switchedOff('sharedSubscriptions'),
  [REASON.subscriptionIdentifiersNotSupported]: switchedOff('subscriptionIdentifiers'),
  [REASON.wildcardSubscriptionsNotSupported]: switchedOff('wildcards'),
};

/** Says where a topic can be allowed. A stored rule has no effect if `detail` names only other sources of rights. */
function allowanceOf(action: 'publish' | 'subscribe', topic: string, detail: string): string {
  if (!detail.includes('(rules)')) {
    if (/ACL file|aclFile/.test(detail))
      return `, as with the line "topic ${action === 'publish' ? 'write' : 'read'} ${topic}" in the ACL file`;
    if (/\.rights\[|auth\.plugin/.test(detail)) return ', in the source that is named beside the client';
  }
  return `, as with the rule "${ruleLine({ permission: 'allow', action, topic } as TypedRule)}"`;
}

/** The remedy suits the latest client. An allowing rule names a shared subscription without its group. */
function permissionRemedy(kind: RefusalKind, { topic, detail = '' }: Partial<RefusedClient> = {}): string {
  if (/^\S+( \(\w+\))? is unavailable: /.test(detail)) return CHECK_SERVER;
  if (kind === 'connection')
    return "Check that the client's login is valid, and that it may publish to the topic of its will.";
  const action = kind === 'message' ? 'publish' : 'subscribe';
  const ruled = topic?.replace(kind === 'message' ? /^\$delayed\/\d+\// : /^\$o?share\/[^/]+\//, '');
  const example = ruled ? allowanceOf(action, ruled, detail) : '';
  return kind === 'message'
    ? `Allow its user to publish there${example}, or correct the topic in the client.`
    : `Allow its user to subscribe to the whole filter${example}, or let the client use a narrower one.`;
}

export function remedyOf({
  kind,
  reasonCode,
  cause,
  tenant,
  clients = [],
}: Pick<RefusalGroup, 'kind' | 'reasonCode' | 'cause' | 'tenant'> & Partial<RefusalGroup>): string {
  const words = cause.split(' (', 1)[0]!;
  const special =
    BY_DETAIL.find(([pattern]) => pattern.test(cause)) ?? BY_CAUSE.find(([pattern]) => pattern.test(words));
  if (special !== undefined) return special[1];
  if (reasonCode === undefined)
    return "Check that the client's port, scheme and path are those of the listener.";
  if (reasonCode === REASON.notAuthorized)
    return clients.some(({ detail }) => detail?.startsWith(DENY_RULE))
      ? DENIED
      : permissionRemedy(kind, clients[0]);
  const remedy = BY_CODE[reasonCode] ?? SEE_STATUS;
  // Only a client that has logged in has a tenant, so its port and its transport are right.
  return remedy === BAD_PACKET && tenant !== undefined ? BAD_PACKET_IN_SESSION : remedy;
}
