// Constants from PostgreSQL's access/rmgrlist.h and heapam_xlog.h, unchanged from version 15 to 19.

export const HEAP2 = 9;
export const HEAP = 10;
export const OPERATION = 0x70;
export const HEAP_INSERT = 0x00;
export const HEAP_DELETE = 0x10;
export const HEAP_UPDATE = 0x20;
export const HEAP_HOT_UPDATE = 0x40;
export const HEAP_CONFIRM = 0x50;
export const HEAP_LOCK = 0x60;
export const HEAP2_MULTI_INSERT = 0x50;
export const HEAP2_LOCK_UPDATED = 0x60;
export const HEAP_TRUNCATE = 0x30;
export const INSERT_IS_SPECULATIVE = 0x04;
export const DELETE_IS_SUPER = 0x08;
