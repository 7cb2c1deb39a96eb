//! Headers of a record.

use std::ffi::CStr;
use std::{ptr, slice};

use rdkafka::bindings::{rd_kafka_header_get_all, rd_kafka_message_headers};
use rdkafka::message::BorrowedMessage;
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR as NO_ERROR;

/// Names and values of all headers. Invalid bytes of a name become U+FFFD.
#[expect(unsafe_code, reason = "rdkafka panics at a name that is not UTF-8")]
pub(super) fn read(record: &BorrowedMessage<'_>) -> Vec<(String, Vec<u8>)> {
    let mut headers = Vec::new();
    let mut list = ptr::null_mut();
    // SAFETY: The record is borrowed, so its pointer is valid. It owns the list.
    if unsafe { rd_kafka_message_headers(record.ptr(), &mut list) } != NO_ERROR {
        return headers;
    }

    let mut name = ptr::null();
    let mut value = ptr::null();
    let mut size = 0;
    // SAFETY: After each success, `name` ends with a zero, and `value` is null or has `size` bytes.
    // Both live as long as the record.
    unsafe {
        while rd_kafka_header_get_all(list, headers.len(), &mut name, &mut value, &mut size)
            == NO_ERROR
        {
            let text = CStr::from_ptr(name).to_string_lossy().into_owned();
            let bytes: &[u8] = if value.is_null() {
                &[]
            } else {
                slice::from_raw_parts(value.cast(), size)
            };
            headers.push((text, bytes.to_vec()));
        }
    }
    headers
}
