# CPack runs this before it makes the packages.
execute_process (COMMAND sh ${CMAKE_CURRENT_LIST_DIR}/add-files ${CPACK_TEMPORARY_DIRECTORY} ${CPACK_PACKAGE_VERSION}
                         ${CPACK_PACKAGE_CONTACT} COMMAND_ERROR_IS_FATAL ANY)
