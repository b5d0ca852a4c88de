import type { FoundReferee } from '../core/referee-setup.ts';
import type { LogPosition } from '../core/log-position.ts';
import type { RefereeAnswer, RefereeRequest } from '../core/referee.ts';
import type { LogIndex } from '../../runtime/ids.ts';

/**
 * The Lua script that makes every change to the referee's state, atomically. The state is one Redis hash, KEYS[1]. ARGV
 * has the operation, the owner token, the state's id, and the further arguments from `argumentsOf`. The script returns
 * a verdict and the resulting state. A test compares the script with a TypeScript model,
 * `test/unit/consensus/referee-model.ts`.
 *
 * The field `voted` is the ID of the node that got this term's vote. It is empty before the vote, and `*` if no vote
 * may be granted in this term. The field `lease` is the time, on the Redis clock, until which the leader is assumed to
 * be alive. Its only effect is that the referee refuses votes until then, so a wrong clock can delay an election but is
 * never unsafe.
 */
export const SCRIPT = `
local fields = {'owner', 'id', 'joined', 'sealed', 'term', 'voted', 'last_term', 'last_index', 'lease'}
local has, changes = {}, {}
for i, value in ipairs(redis.call('HMGET', KEYS[1], unpack(fields))) do has[fields[i]] = value or '' end
for _, field in ipairs({'term', 'last_term', 'last_index', 'lease'}) do has[field] = tonumber(has[field]) or 0 end

local op, owner, id = ARGV[1], ARGV[2], ARGV[3]
local function put(field, value)
  if has[field] == value then return end
  has[field] = value
  changes[#changes + 1] = field
  changes[#changes + 1] = value
end
local function reaches(term, index)
  return term > has.last_term or (term == has.last_term and index >= has.last_index)
end
local function take(term, last_term, last_index)
  if term >= has.term then put('term', term) put('voted', '*') end
  if reaches(last_term, last_index) then put('last_term', last_term) put('last_index', last_index) end
end
local function milliseconds()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

local function run()
  if has.owner ~= '' and has.owner ~= owner then return 'foreign' end
  if op == 'look' then return 'yes' end
  if op == 'create' then
    if has.id ~= ARGV[4] then return 'moved' end
    redis.call('DEL', KEYS[1])
    for _, field in ipairs(fields) do has[field] = nil end
    has.term, has.last_term, has.last_index = 0, 0, 0
    put('owner', owner) put('id', id) put('joined', '0') put('sealed', '0') put('lease', 0)
    take(tonumber(ARGV[5]), tonumber(ARGV[6]), tonumber(ARGV[7]))
    return 'yes'
  end
  if has.id ~= id then return 'moved' end
  if op == 'join' then
    put('joined', '1') put('sealed', '0')
    take(tonumber(ARGV[4]), tonumber(ARGV[5]), tonumber(ARGV[6]))
    return 'yes'
  end
  if op == 'seal' then
    if has.joined ~= '1' then return 'no' end
    put('sealed', '1')
    return 'yes'
  end
  if op == 'discard' then
    redis.call('DEL', KEYS[1])
    has = {id = '', term = 0, last_term = 0, last_index = 0}
    return 'yes'
  end
  if has.sealed ~= '1' then return 'moved' end

  local node, term = ARGV[4], tonumber(ARGV[5])
  if op == 'lead' then
    local index, lease = tonumber(ARGV[6]), tonumber(ARGV[7])
    if term < has.term then return 'no' end
    if term > has.term then put('term', term) put('voted', node) end
    if index > 0 and (has.last_term < term or has.last_index < index) then
      put('last_term', term) put('last_index', index)
    end
    local now = milliseconds()
    if has.lease - now < lease / 2 then put('lease', now + lease) end
    return 'yes'
  end
  if term > has.term and ARGV[8] ~= '1' and milliseconds() < has.lease then return 'held' end
  local current = reaches(tonumber(ARGV[6]), tonumber(ARGV[7]))
  if op == 'preVote' then
    return (term > has.term and current) and 'yes' or 'no'
  end
  if term > has.term then put('term', term) put('voted', '') end
  if term < has.term or not current or (has.voted ~= '' and has.voted ~= node) then return 'no' end
  put('voted', node)
  return 'yes'
end

local verdict = run()
if #changes > 0 then redis.call('HSET', KEYS[1], unpack(changes)) end
return {verdict, has.id, has.joined == '1' and 1 or 0, has.sealed == '1' and 1 or 0,
  has.term, has.last_term, has.last_index}
`;

export type RefereeCommand =
  /** Reads the state without changing it. */
  | { readonly op: 'look' }
  /** Creates a new state, but only if the stored id still equals `replaces` (null for an empty store). */
  | { readonly op: 'create'; readonly id: string; readonly replaces: string | null; readonly position: LogPosition }
  | { readonly op: 'join'; readonly id: string; readonly position: LogPosition }
  | { readonly op: 'seal' | 'discard'; readonly id: string }
  | {
      readonly op: 'raft';
      readonly id: string;
      /** The ID of the requesting node. */
      readonly node: number;
      readonly request: RefereeRequest;
      /** Milliseconds for which the referee ignores candidates after a request from the leader. */
      readonly lease: number;
    };

/**
 * The script's result. There are two verdicts in addition to those of RefereeAnswer:
 *
 * - `foreign`: the Redis key belongs to another cluster, or to another pair of nodes.
 * - `moved`: the referee's state in Redis does not have the ID that the request expects, or the two nodes have not
 *   finished initializing that state.
 */
export type ScriptVerdict = RefereeAnswer['verdict'] | 'foreign' | 'moved';

export interface ScriptAnswer {
  readonly verdict: ScriptVerdict;
  readonly found: FoundReferee;
}

export function argumentsOf(owner: string, command: RefereeCommand): string[] {
  switch (command.op) {
    case 'look':
      return ['look', owner, ''];
    case 'create':
      return ['create', owner, command.id, command.replaces ?? '', ...numbersOf(command.position)];
    case 'join':
      return ['join', owner, command.id, ...numbersOf(command.position)];
    case 'seal':
    case 'discard':
      return [command.op, owner, command.id];
    case 'raft': {
      const { id, node, request, lease } = command;
      const head = [request.op, owner, id, String(node), String(request.term)];
      if (request.op === 'lead') return [...head, String(request.index), String(lease)];
      const transfer = request.op === 'vote' && request.transfer ? '1' : '0';
      return [...head, String(request.lastTerm), String(request.lastIndex), transfer];
    }
  }
}

const numbersOf = ({ term, lastTerm, lastIndex }: LogPosition): string[] => [term, lastTerm, lastIndex].map(String);

const VERDICTS: readonly unknown[] = ['yes', 'no', 'held', 'foreign', 'moved'] satisfies ScriptVerdict[];

/** Parses the script's reply. Throws if the reply has an unexpected form. */
export function readAnswer(reply: unknown): ScriptAnswer {
  if (!Array.isArray(reply) || reply.length !== 7 || !VERDICTS.includes(reply[0])) {
    throw new Error(`unexpected reply from Redis: ${JSON.stringify(reply)}`);
  }
  const [verdict, id, joined, sealed, term, lastTerm, lastIndex] = reply as [ScriptVerdict, string, ...number[]];
  return {
    verdict,
    found: {
      id: id === '' ? null : id,
      joined: joined === 1,
      sealed: sealed === 1,
      term,
      lastTerm,
      lastIndex: lastIndex as LogIndex,
    },
  };
}
