/* An extension with its own kind of record in the log. PostgreSQL can't replay the record without it. */
#include "postgres.h"

#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "fmgr.h"

PG_MODULE_MAGIC;

static void redo(XLogReaderState *record) {}
static void describe(StringInfo text, XLogReaderState *record) {}
static const char *identify(uint8 info) { return "NOTE"; }

static const RmgrData manager = {
    .rm_name = "own_log", .rm_redo = redo, .rm_desc = describe, .rm_identify = identify};

void _PG_init(void) { RegisterCustomRmgr(RM_EXPERIMENTAL_ID, &manager); }

PG_FUNCTION_INFO_V1(write_record);
Datum write_record(PG_FUNCTION_ARGS) {
    XLogBeginInsert();
    XLogRegisterData("note", 4);
    XLogInsert(RM_EXPERIMENTAL_ID, 0);
    PG_RETURN_VOID();
}
