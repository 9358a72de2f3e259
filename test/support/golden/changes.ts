/** Changes of a writer and its reader alike, each with the golden test that catches it. past-faults.test.ts makes them. */
import type { Fault } from '../past-faults.js';
import { edit } from '../sim/mutation.js';

type Replacement = readonly [file: string, from: string, to: string];

function change(about: string, suite: string, test: string, ...replacements: Replacement[]): Fault {
  const edits = replacements.map(([file, from, to]) => edit(`src/${file}`, from, to));
  return { about: `a format changed: ${about}`, file: `test/golden/${suite}.test`, test, edits };
}

export const FORMAT_CHANGES: readonly Fault[] = [
  change(
    'two fields of DETACH',
    'inbox',
    'a client detaches',
    [
      'common/contract/inbox',
      '.u32(expirySeconds).u53(nowMs).u8(will)',
      '.u53(nowMs).u32(expirySeconds).u8(will)',
    ],
    [
      'common/contract/inbox',
      'expirySeconds: reader.u32(), nowMs: reader.u53(), will:',
      'nowMs: reader.u53(), expirySeconds: reader.u32(), will:',
    ],
  ),
  change(
    'two fields of BEGIN_WILL',
    'inbox',
    'a will goes to a group',
    [
      'storage/inbox/format/message-commands',
      '.u53(deduplicationId).u53(nowMs)',
      '.u53(nowMs).u53(deduplicationId)',
    ],
    [
      'storage/inbox/format/message-commands',
      'deduplicationId: reader.u53(), nowMs: reader.u53()',
      'nowMs: reader.u53(), deduplicationId: reader.u53()',
    ],
  ),
  change(
    'the totals of retained messages',
    'inbox',
    'messages are retained',
    ['storage/retain/retain', '.u53(messages).u53(bytes)', '.u53(bytes).u53(messages)'],
    [
      'storage/retain/retain',
      'messages: record.u53(), bytes: record.u53()',
      'bytes: record.u53(), messages: record.u53()',
    ],
  ),
  change(
    "two fields of Raft's heartbeat",
    'ranges',
    "Raft's heartbeat",
    [
      'storage/kv/raft/codec',
      '.number(message.round).number(message.commit)',
      '.number(message.commit).number(message.round)',
    ],
    [
      'storage/kv/raft/codec',
      'round: reader.number(), commit: reader.number(),',
      'commit: reader.number(), round: reader.number(),',
    ],
  ),
  change(
    'two fields of a greeting on a link',
    'frames',
    'hello on a link',
    ['cluster/links/frames', '.f64(hello.from).f64(hello.to)', '.f64(hello.to).f64(hello.from)'],
    [
      'cluster/links/frames',
      'const from = reader.f64(); const to = reader.f64();',
      'const to = reader.f64(); const from = reader.f64();',
    ],
  ),
  change(
    'the width of a thread in the store proxy',
    'frames',
    'a frontend uses a backend',
    ['common/contract/store-proxy', 'writer.u16(thread);', 'writer.u32(thread);'],
    ['common/contract/store-proxy', '() => reader.u16()', '() => reader.u32()'],
  ),
  change(
    'two reasons why a host is gone',
    'cluster',
    'packet: host that left',
    [
      'cluster/underlay/wire/codec',
      'left: ReasonCode.Left, replaced: ReasonCode.Replaced',
      'left: ReasonCode.Replaced, replaced: ReasonCode.Left',
    ],
    ['cluster/underlay/wire/codec', "'left', 'replaced'", "'replaced', 'left'"],
  ),
  change('the hash of the keys of a replicated map', 'cluster', 'digests of a map', [
    'cluster/crdt/or-map',
    '0x1f83d9ab',
    '0x1f83d9ac',
  ]),
  change(
    'two fields of a batch of the registry',
    'cluster',
    'registry: claim of a user',
    [
      'broker/session-dict/messages',
      '.number(batch.epoch).number(batch.sequence)',
      '.number(batch.sequence).number(batch.epoch)',
    ],
    [
      'broker/session-dict/messages',
      'const epoch = reader.number(); const sequence = reader.number();',
      'const sequence = reader.number(); const epoch = reader.number();',
    ],
  ),
  change(
    'two parts of the destination of a call',
    'cluster',
    'destination of a call',
    // biome-ignore lint/suspicious/noTemplateCurlyInString: these strings quote the source
    ['cluster/rpc/io/grpc-wire', '(server)}/${encoded(tenant)}', '(tenant)}/${encoded(server)}'],
    [
      'cluster/rpc/io/grpc-wire',
      'const [method, server, tenant, deadline]',
      'const [method, tenant, server, deadline]',
    ],
  ),
  change(
    'two fields of a line of the records',
    'files',
    'journal of records',
    [
      'broker/records/io/journal',
      'record?.text ?? null, record?.isLocal ?? false',
      'record?.isLocal ?? false, record?.text ?? null',
    ],
    [
      'broker/records/io/journal',
      'const [key, text, isLocal, checksum]',
      'const [key, isLocal, text, checksum]',
    ],
  ),
  change(
    'the name of a field of a backup',
    'files',
    'whole backup',
    ['program/cli/state/backup-file', '&& { lacks })', '&& { missing: lacks })'],
    [
      'program/cli/state/backup-file',
      'const { lacks = [], ...counts }',
      'const { missing: lacks = [], ...counts }',
    ],
  ),
];
