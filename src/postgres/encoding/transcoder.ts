import { Backend, Frontend, lengthAt } from '../../wire/codes.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { UntranslatableCharacter, type Codec } from './codec.ts';
import { MessageEditor } from './message-editor.ts';

const COPY_BOTH_RESPONSE = 0x57; // W
const NOTHING: Buffer = Buffer.alloc(0);

/**
 * Converts the text in the messages of one connection, wherever PostgreSQL would do so for client_encoding UTF8. The
 * server itself converts nothing.
 */
export class Transcoder {
  readonly #toUtf8: (text: Buffer) => Buffer;
  readonly #fromUtf8: (text: Buffer) => Buffer;
  /** A walsender's CopyData is no text: it is a base backup, a status update or a message of pgoutput. */
  readonly #isWalsender: boolean;
  #isDecoding = false;
  /** Between STREAM START and STREAM STOP, each change begins with a transaction ID. */
  #isStreaming = false;
  /** The end of the last CopyData for the server, which may be a part of a character. */
  #unsent = NOTHING;
  /** Takes bytes that may end anywhere, and returns the messages that they complete. */
  readonly toServer = byMessage((message) => this.#toServer(message));

  constructor(codec: Codec, isWalsender: boolean) {
    this.#toUtf8 = (text) => codec.toUtf8(text);
    this.#fromUtf8 = (text) => codec.fromUtf8(text);
    this.#isWalsender = isWalsender;
  }

  /** Takes one whole message. Rows must be in text format. */
  fromServer(message: Buffer): Buffer {
    const editor = new MessageEditor(message, this.#toUtf8);
    switch (message[0]) {
      case Backend.dataRow:
        for (let left = editor.integer(2); left > 0; left--) editor.value();
        break;
      case Backend.rowDescription:
        for (let left = editor.integer(2); left > 0; left--) {
          editor.string();
          editor.skip(18);
        }
        break;
      case Backend.error:
      case Backend.notice:
        editor.rest();
        break;
      case COPY_BOTH_RESPONSE:
        this.#isDecoding = true;
        break;
      case Backend.copyData:
        if (!this.#isWalsender) editor.rest();
        else if (this.#isDecoding && editor.letter() === 'w') this.#convertChange(editor);
        break;
      default:
    }
    return editor.finish();
  }

  /** "Logical Replication Message Formats". The content of a logical message is not text. */
  #convertChange(editor: MessageEditor): void {
    editor.skip(24);
    const type = editor.letter();
    if (type === 'S' || type === 'E') this.#isStreaming = type === 'S';
    if (!'RIUDM'.includes(type)) return;
    editor.skip((this.#isStreaming ? 4 : 0) + (type === 'M' ? 9 : 4));
    if (type === 'M') editor.string();
    else if (type === 'R') convertRelation(editor);
    else while (editor.remaining > 0) convertTuple(editor);
  }

  #toServer(message: Buffer): Buffer {
    const [type] = message;
    try {
      if (!this.#isWalsender && (type === Frontend.copyData || type === Frontend.copyDone)) return this.#copy(message);
      this.#unsent = NOTHING;
      const editor = new MessageEditor(message, this.#fromUtf8);
      if (type === Frontend.query) editor.string();
      if (type === Frontend.parse || type === Frontend.bind) {
        editor.string();
        editor.string();
      }
      if (type === Frontend.bind) convertParameters(editor);
      return editor.finish();
    } catch (error) {
      if (error instanceof UntranslatableCharacter) return failingMessage(type, error);
      throw error;
    }
  }

  #copy(message: Buffer): Buffer {
    const isLast = message[0] === Frontend.copyDone;
    const data = Buffer.concat([this.#unsent, message.subarray(5)]);
    const end = isLast ? data.length : data.lastIndexOf('\n') + 1;
    this.#unsent = data.subarray(end);
    const writer = new FrontendWriter(16).copyData(this.#fromUtf8(data.subarray(0, end)));
    return (isLast ? writer.copyDone() : writer).take();
  }
}

function convertRelation(editor: MessageEditor): void {
  editor.string();
  editor.string();
  editor.skip(1);
  for (let left = editor.integer(2); left > 0; left--) {
    editor.skip(1);
    editor.string();
    editor.skip(8);
  }
}

function convertTuple(editor: MessageEditor): void {
  editor.skip(1);
  for (let left = editor.integer(2); left > 0; left--) if (editor.letter() === 't') editor.value();
}

function convertParameters(editor: MessageEditor): void {
  const formats = Array.from({ length: editor.integer(2) }, () => editor.integer(2));
  const count = editor.integer(2);
  for (let i = 0; i < count; i++) editor.value(formats.at(formats.length === 1 ? 0 : i) !== 1);
}

/**
 * Replaces a message that cannot be converted, so that the server aborts the transaction as usual. Its lexer reports
 * the character. The text is no statement, so it fails in any case.
 */
function failingMessage(type: number, { codePoint, message }: UntranslatableCharacter): Buffer {
  const writer = new FrontendWriter();
  const sql = `E'\\U${codePoint.toString(16).padStart(8, '0')}'`;
  if (type === Frontend.copyData || type === Frontend.copyDone) return writer.copyFail(message).take();
  return (type === Frontend.query ? writer.query(sql) : writer.parse('', sql)).take();
}

/** Makes a function for the pieces of a stream out of one for whole messages. */
export function byMessage(convert: (message: Buffer) => Buffer): (piece: Buffer) => Buffer {
  let held: Buffer[] = [];
  let missing = 0;
  return (piece) => {
    held.push(piece);
    missing -= piece.length;
    if (missing > 0) return NOTHING;
    const bytes = held.length === 1 ? piece : Buffer.concat(held);
    const converted: Buffer[] = [];
    let at = 0;
    for (;;) {
      const end = at + (bytes.length - at < 5 ? 5 : 1 + lengthAt(bytes, at + 1));
      missing = end - bytes.length;
      if (missing > 0) break;
      converted.push(convert(bytes.subarray(at, end)));
      at = end;
    }
    held = at < bytes.length ? [bytes.subarray(at)] : [];
    return converted.length === 1 ? converted[0] : Buffer.concat(converted);
  };
}
