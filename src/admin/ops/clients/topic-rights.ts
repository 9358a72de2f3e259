/**
 * Applies the denials for all tenants (auth/chain/common-denials.ts) to requests. Each function that reads, publishes or
 * deletes messages for a caller asks here, and the denials apply unless the request says `ignoresDenials`.
 */
import {
  commonDenialOf,
  deniesReadingBelow,
  type TopicUse,
} from '../../../broker/auth/chain/common-denials.js';
import { ruleText } from '../../../broker/auth/chain/topic-rules.js';
import { RULE_LIST, ruleListId } from '../../../broker/records/access.js';
import { prefixOf, type Records, readRecord, type StoredRecord } from '../../../broker/records/records.js';
import { ClientsError, type Scope } from '../../../common/clients/clients.js';
import { quote } from '../../../common/clients/words.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT, type TopicRule } from '../../../common/plugin/plugin.js';
import { birthFilterOf } from '../../../common/sparkplug/topics.js';

export type RuleRecords = Pick<Records, 'stored'>;

const COMMON_LIST = prefixOf(RULE_LIST) + ruleListId({ tenant: ALL_TENANTS, kind: 'all', name: '' });
/** A trace asks for each of its events, so the list is parsed once. */
const parsed = new WeakMap<StoredRecord, readonly TopicRule[]>();

/** The topics that one request may use, by the rules of the moment at which it is created. */
export class TopicRights {
  private readonly tenant: string;
  /** Empty if nothing is denied. */
  private readonly rules: readonly TopicRule[];

  constructor(records: RuleRecords, { tenant = DEFAULT_TENANT, ignoresDenials }: Scope) {
    const record = ignoresDenials ? undefined : records.stored.get(COMMON_LIST);
    this.tenant = tenant;
    this.rules = record === undefined ? [] : parsed.getOrInsertComputed(record, denyingRulesOf);
  }

  get isLimited(): boolean {
    return this.rules.length > 0;
  }

  mayRead(topic: string): boolean {
    return this.denialOf({ action: 'subscribe', topic }) === undefined;
  }

  /** Returns false if no topic below this one may be read. */
  mayReadBelow(parent: string): boolean {
    if (!this.isLimited) return true;
    const births = birthFilterOf(parent) ?? parent;
    return ![parent, births].some(one => deniesReadingBelow(this.rules, this.tenant, one));
  }

  /** Returns the message if its topic may be read. @throws ClientsError. */
  readable<Message extends { readonly topic: string }>(message: Message): Message {
    // The caller may have named only an id, so the error does not name the topic.
    const rule = this.denialOf({ action: 'subscribe', topic: message.topic });
    if (rule !== undefined) throw forbidden(rule, 'read this message');
    return message;
  }

  /** @throws ClientsError. */
  require(use: TopicUse): void {
    const rule = this.denialOf(use);
    if (rule !== undefined)
      throw forbidden(rule, `${use.action === 'publish' ? 'publish to' : 'read'} ${quote(use.topic)}`);
  }

  private denialOf(use: TopicUse): TopicRule | undefined {
    const { rules, tenant } = this;
    if (!this.isLimited) return undefined;
    // A Sparkplug certificate is a copy of its birth.
    const birth = use.action === 'subscribe' ? birthFilterOf(use.topic) : undefined;
    const rule = commonDenialOf(rules, tenant, use);
    return (
      rule ?? (birth === undefined ? undefined : commonDenialOf(rules, tenant, { ...use, topic: birth }))
    );
  }
}

function denyingRulesOf({ text }: StoredRecord): readonly TopicRule[] {
  const rules = readRecord(RULE_LIST, text)?.rules ?? [];
  return rules.some(({ permission }) => permission === 'deny') ? rules : [];
}

function forbidden(rule: TopicRule, use: string): ClientsError {
  return new ClientsError(
    'forbidden',
    `the rule ${ruleText(rule)} for all tenants forbids this key to ${use}; choose other topics, or ask the broker's operator`,
  );
}
