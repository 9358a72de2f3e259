/** The words for the keys of bridges, sinks and the sources of a chain. */

export interface Caption {
  readonly label: string;
  readonly hint?: string;
  /** Says what an empty field means, where the key's default does not. */
  readonly empty?: string;
  readonly choices?: Readonly<Record<string, string>>;
}

/** The groups and their keys, in the order of a form. */
export const GROUPS: Readonly<Record<string, Readonly<Record<string, Caption>>>> = {
  Server: {
    url: { label: 'URL' },
    tenant: { label: 'Tenant' },
    allTenants: { label: 'For all tenants' },
    version: {
      label: 'MQTT version',
      hint: 'With MQTT 3.1.1, a message counts as sent even if the other broker discards it.',
    },
    table: { label: 'Table' },
    query: { label: 'Query' },
  },
  TLS: {
    caPem: {
      label: 'Trusted authorities',
      hint: "Paste the authority of the server's certificate, unless it is a public one.",
    },
    certPem: { label: 'Client certificate' },
    keyPem: { label: 'Private key' },
    passphrase: { label: 'Passphrase of the key' },
    serverName: { label: "Name in the server's certificate", empty: "the URL's host" },
    alpn: { label: 'ALPN protocol' },
  },
  Authentication: {
    username: { label: 'User name' },
    password: { label: 'Password' },
    saslMechanism: { label: 'SASL mechanism' },
  },
  'Password hashes': {
    hash: { label: 'Hash' },
    salt: { label: 'Salt' },
    iterations: { label: 'Iterations of PBKDF2' },
  },
  'Signing keys': {
    secret: { label: 'Shared secret' },
    jwksUrl: { label: 'Or the URL of a key set' },
    publicKeyPem: { label: 'Or a public key' },
    secretEncoding: { label: 'Encoding of the secret' },
    algorithms: { label: 'Allowed algorithms', hint: 'Separate them with commas, as in RS256, ES256.' },
    jwksRefreshSeconds: { label: 'Read the key set every' },
    jwksStaleSeconds: { label: 'Keep it in an outage for' },
  },
  Token: {
    issuer: { label: 'Issuer' },
    audience: { label: 'Audience' },
    from: { label: 'The client sends it as', choices: { username: 'user name' } },
    leewaySeconds: { label: 'Allowed clock difference' },
    userClaim: { label: 'Claim with the user' },
    tenantClaim: { label: 'Claim with the tenant' },
    aclClaim: { label: 'Claim with the permissions' },
    claims: { label: 'Required claims' },
  },
  'Session at the other broker': {
    clientId: { label: 'Client id', empty: 'NODE.BRIDGE or CLUSTER.BRIDGE' },
    cleanStart: { label: 'Start without a session' },
    sessionExpirySeconds: { label: 'Session expiry (MQTT 5)' },
    bridgeFlag: { label: 'Announce itself as a bridge' },
    inflightMax: { label: 'Messages in flight' },
    packetBytesMax: { label: 'Largest outgoing packet', empty: 'no limit', hint: 'Larger ones are dropped.' },
    notifications: {
      label: "Publish the bridge's state",
      choices: { off: 'no', local: 'at this broker', both: 'at both brokers' },
    },
    notificationTopic: { label: 'Topic of that state', empty: '$SYS/broker/connection/CLIENT_ID/state' },
  },
  Requests: {
    format: { label: 'Format' },
    headers: { label: 'Headers' },
    body: { label: 'Body' },
    method: { label: 'Method' },
    responseFormat: { label: 'Format of the response' },
    tenantField: { label: 'Field with the tenant' },
    gzip: { label: 'Compress with gzip' },
    kafkaKey: {
      label: 'Key of a record',
      choices: { clientid: 'client id' },
      hint: 'It decides the partition.',
    },
    statement: {
      label: 'Own SQL statement',
      hint: 'It reads the relation "batch", and replaces the INSERT into the table.',
    },
  },
  Sparkplug: {
    sparkplug: {
      label: 'Decode Sparkplug B',
      empty: 'no',
      choices: { json: 'as JSON', rows: 'as rows in PostgreSQL' },
      hint: 'It needs the filter spBv1.0/# and "Store QoS 0 too".',
    },
    sparkplugRebirth: { label: 'Ask for missing births', empty: 'no' },
  },
  'Waiting messages': {
    queueWhileDisconnected: { label: 'Keep them in an outage' },
    storeQos0: { label: 'Store QoS 0 too' },
    queueMessagesMax: { label: 'Most messages', empty: '1,000,000, or more if the disk has room' },
    queueBytesMax: { label: 'Largest total size', empty: '1 GiB, or more if the disk has room' },
    queueDropPolicy: {
      label: 'A full queue drops',
      choices: { newest: 'the newest message', oldest: 'the oldest message' },
    },
    whenFull: { label: 'Publishers wait for a full queue', choices: { refuse: 'no', wait: 'yes' } },
    durable: { label: 'Keep them on disk' },
  },
  'Batches and rejected messages': {
    batchMessagesMax: { label: 'Messages in a batch' },
    batchBytesMax: { label: 'Size of a batch' },
    lingerMs: { label: 'Wait for a fuller batch' },
    attemptsMax: {
      label: 'Rejections before giving up',
      empty: 'no limit',
      hint: 'A rejected message is given up anyway when others pass.',
    },
    deadLetterTopic: { label: 'Topic for dead letters', empty: '$dead-letters/BRIDGE' },
  },
  Connection: {
    reconnectMinMs: { label: 'Shortest wait to reconnect' },
    reconnectMaxMs: { label: 'Longest wait to reconnect' },
    keepAliveSeconds: { label: 'Keep-alive' },
    timeoutMs: { label: 'Time for an answer' },
    connectionsMax: { label: 'Connections of each thread' },
    queueMax: { label: 'Requests that may wait' },
  },
  Cache: {
    cacheSeconds: { label: 'Reuse an answer for' },
    cacheEntriesMax: { label: 'Answers that each thread keeps' },
  },
};

export const CAPTIONS: Readonly<Record<string, Caption>> = Object.assign({}, ...Object.values(GROUPS));
