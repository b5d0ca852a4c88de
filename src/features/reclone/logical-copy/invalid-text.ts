/**
 * The donor's catalogs have bytes that are not valid UTF-8, as an SQL_ASCII database allows. A logical copy sends its
 * schema as JSON, which would replace them.
 */
export class InvalidText extends Error {
  override readonly name = 'InvalidText';

  constructor(object: string) {
    super(
      `a logical copy cannot include ${object}, whose name, definition or comment is not valid UTF-8: ` +
        'take a physical copy',
    );
  }
}
